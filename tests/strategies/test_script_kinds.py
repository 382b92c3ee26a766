"""`server_scripts` and `handshake_responses` generate each kind of input that they promise."""

import errno

import construct as c
import pytest
from hypothesis import strategies as st

from tests.strategies.kinds import missing_kinds, missing_values, shaped
from tests.strategies.sampling import sample
from votequorum_ipc import CsErrorCode, ValueType
from votequorum_ipc.strategies import handshake_responses, server_scripts
from votequorum_ipc.strategies.cases import (
    Act,
    AlmostValid,
    ControlLie,
    Damage,
    Emit,
    Fault,
    Frame,
    Happening,
    Lie,
    Path,
    Reply,
    RingLie,
    Say,
    SendEvent,
    ServerScript,
)
from votequorum_ipc.strategies.faults import _Target
from votequorum_ipc.wire import FuzzHints, ServiceMessages, cfg, cpg
from votequorum_ipc.wire.fields import CharArray

pytestmark = pytest.mark.extended

HANDSHAKE = "connection response"

QUORATE = Frame("quorum", "getquorate response", {"error": 1, "quorate": 1})

# A service with few fields is much faster to generate than corosync's.
BELL = ServiceMessages("bell")
BELL.request("ring", 1)
BELL.response("ring", 1, "volume" / c.Int32un)
BELL.event("rung", 2, "volume" / c.Int32un)


def faults(script):
    return script.faults


def actions(script):
    return script.actions


def changes(script):
    return [fault.effect for fault in script.faults if isinstance(fault.effect, dict)]


def test_kinds_of_handshake_response():
    def is_refusal(fields):
        return -150 <= fields["error"] < -30 and not fields["request"] and not fields["max_msg_size"]

    kinds = {
        "refusal": shaped(Frame, fields=is_refusal),
        "random fields": shaped(Frame, fields=lambda fields: fields["request"]),
        "mutation": shaped(AlmostValid),
        "bytes": shaped(bytes),
    }
    assert not missing_kinds(handshake_responses(), kinds)


@pytest.mark.parametrize("damage", [False, True])
def test_both_transports_are_generated(damage):
    scripts = server_scripts(services=BELL, damage=damage)
    assert not missing_values(scripts, ["shm", "socket"], parts=lambda script: [script.transport])


def test_kinds_of_damaging_script():
    kinds = {path.name: shaped(ServerScript, paths=lambda paths, path=path: path in paths) for path in Path}
    kinds |= {
        "response": shaped(ServerScript, response=bool),
        "cut": shaped(ServerScript, cut=bool),
        "actions": shaped(ServerScript, paths=ServerScript().paths, actions=lambda actions: len(actions) > 2),
        "faults": shaped(ServerScript, healthy=True, faults=bool),
    }
    assert not missing_kinds(server_scripts("shm", services=BELL), kinds)


def test_kinds_of_damaging_action():
    kinds = {act.name: lambda action, act=act: action is act for act in Act}
    for action in (Say, SendEvent):
        for message in (Frame, AlmostValid, bytes):
            kinds[f"{action.__name__} {message.__name__}"] = shaped(action, message=shaped(message))
    for part in ("header", "data", "length"):
        kinds[part] = shaped(Damage, lie=shaped(RingLie, part=part))
    for way in ("request", "response", "event"):
        kinds[way] = shaped(Damage, way=way)
    assert not missing_kinds(server_scripts("shm", services=BELL), kinds, parts=actions)


def test_socket_scripts_damage_control_block():
    kinds = {
        "overwritten": shaped(Damage, lie=shaped(ControlLie)),
        "resized": shaped(Damage, lie=shaped(RingLie)),
    }
    assert not missing_kinds(server_scripts("socket", services=BELL), kinds, parts=actions)


def test_kinds_of_intact_script():
    kinds = {
        "faults": shaped(ServerScript, healthy=True, faults=bool),
        "many faults": shaped(ServerScript, faults=lambda faults: len(faults) > 6),
        "actions": shaped(ServerScript, healthy=True, actions=bool),
        "refusal": shaped(ServerScript, response=shaped(Frame, fields=lambda fields: fields["error"] < 0)),
        "small cluster": shaped(ServerScript, nodes=lambda nodes: nodes < 3),
        "large cluster": shaped(ServerScript, nodes=lambda nodes: nodes > 16),
    }
    assert not missing_kinds(server_scripts("shm", services=BELL, damage=False), kinds)


@pytest.mark.slow
def test_kinds_of_intact_action():
    acts = [Act.ANSWER, Act.ANSWER_LAST, Act.FLOOD, Act.FLOW_CONTROL]
    kinds = {act.name: lambda action, act=act: action is act for act in acts}
    for action in (Reply, SendEvent):
        for message in (Frame, AlmostValid):
            kinds[f"{action.__name__} {message.__name__}"] = shaped(action, message=shaped(message))
    scripts = server_scripts("shm", services=BELL, damage=False)
    assert not missing_kinds(scripts, kinds, parts=actions, limit=20_000)


def error_is(code):
    return lambda effect: effect == {"error": code}


def in_response(**attributes):
    return shaped(Fault, message=QUORATE.message, **attributes)


@pytest.mark.slow
def test_kinds_of_fault():
    def changes_value(effect):
        return isinstance(effect, dict) and "quorate" in effect

    def is_refusal(effect):
        return isinstance(effect, dict) and effect["error"] < 0

    kinds = {
        "changed value": in_response(effect=changes_value),
        "changed several times": in_response(effect=changes_value, times=lambda times: times > 1),
        "later message": in_response(skip=1),
        "try again": in_response(effect=error_is(CsErrorCode.TRY_AGAIN)),
        "other error": in_response(effect=error_is(CsErrorCode.NOT_EXIST)),
        "persistent error": in_response(times=None),
        "last response": in_response(effect=Act.ANSWER_LAST),
        "disconnect": in_response(effect=Act.ANSWER_AND_CLOSE),
        "delay": in_response(effect=shaped(float)),
        "partition": in_response(effect=shaped(Happening, name="partition")),
        "dead node": in_response(effect=shaped(Happening, name="kill")),
        "event": in_response(effect=shaped(Emit, changes=bool)),
        "many events": in_response(effect=shaped(Emit, count=lambda count: count > 8)),
        "event after handshake": shaped(Fault, message=HANDSHAKE, effect=shaped(Emit)),
        "refused handshake": shaped(Fault, message=HANDSHAKE, effect=is_refusal),
        "disconnect after handshake": shaped(Fault, message=HANDSHAKE, effect=Act.ANSWER_LAST),
    }
    assert not missing_kinds(server_scripts("shm", messages=[QUORATE], damage=False), kinds, parts=faults)


def test_extreme_value_lasts_alone():
    """A client that queries twice and compares only accepts such a value, and other faults could hide it."""

    def only(value):
        is_lasting = in_response(effect={"quorate": value}, skip=0, times=lambda times: times > 100)
        return lambda script: len(script.faults) == 1 and is_lasting(script.faults[0])

    scripts = server_scripts("shm", messages=[QUORATE], damage=False)
    assert not missing_kinds(scripts, {"zero": only(0), "maximum": only(2**32 - 1)}, limit=500)


def test_errors_without_recording_end():
    """Only a client whose calls are known is expected to give up."""
    scripts = sample(server_scripts("shm", services=BELL, damage=False), 60)
    assert all(fault.times is not None for script in scripts for fault in script.faults)


def test_default_scripts_cover_both_quorum_services():
    kinds = {service: shaped(Fault, service=service) for service in ("votequorum", "quorum")}
    kinds["changed event"] = shaped(Fault, message=lambda name: name.endswith("event"), effect=shaped(dict))
    kinds["error"] = shaped(Fault, effect=error_is(CsErrorCode.TRY_AGAIN))
    assert not missing_kinds(server_scripts("shm", damage=False), kinds, parts=faults)


def test_kinds_of_change():
    service = ServiceMessages("board")
    service.request("read", 1)
    service.response(
        "read",
        1,
        "number" / c.Int32un,
        "state" / c.Enum(c.Int32un, off=0, on=1),
        "name" / CharArray(40),
        "items" / c.PrefixedArray(c.Byte, c.Byte),
    )
    service.fuzz_hints = FuzzHints(success_code=0)
    fields = {"error": 0, "number": 7000, "state": "on", "name": "node.5.addr", "items": []}
    kinds = {
        "errno": error_is(-errno.ENOENT),
        "nearby number": lambda change: change.get("number") == 7001,
        "extreme number": lambda change: change.get("number") == 2**32 - 1,
        "renumbered name": lambda change: change.get("name") in ("node.0.addr", "node.1.addr"),
        "extended name": lambda change: change.get("name", "").startswith("node.5.addra"),
        "false count": lambda change: (Lie.COUNT, "items") in change,
        "no terminator": lambda change: (Lie.TERMINATOR, "name") in change,
        "unknown state": lambda change: (Lie.FIELD, "state") in change,
        "one field": lambda change: change.keys() == {"state"},
        "most fields": lambda change: len(change) > 4,
    }
    scripts = server_scripts("shm", messages=[Frame(service, "read response", fields)], damage=False)
    assert not missing_kinds(scripts, kinds, parts=changes)


def test_kinds_of_cmap_value():
    def value_of(value_type, matches):
        return lambda change: change.get("type") == value_type and matches(change["value"])

    kinds = {
        "string": value_of(ValueType.STRING, lambda value: value.endswith(b"a\0") and value.count(0) == 1),
        "no terminator": value_of(ValueType.STRING, lambda value: value and b"\0" not in value),
        "digits": value_of(ValueType.STRING, lambda value: value.startswith(b"9223372036854775")),
        "number": value_of(ValueType.UINT32, lambda value: value == b"\xff\xff\xff\x7f"),
        "wrong size": value_of(ValueType.UINT32, lambda value: len(value) != 4),
        "other type": value_of(ValueType.BINARY, bool),
    }
    fields = {"error": 1, "value_len": 2, "type": int(ValueType.STRING), "value": b"a\0"}
    scripts = server_scripts("shm", messages=[Frame("cmap", "get response", fields)], damage=False)
    assert not missing_kinds(scripts, kinds, parts=changes)


def test_trusting_libraries_get_well_formed_messages():
    for script in sample(server_scripts("shm", services=["cmap", "cpg", "cfg"], damage=False), 40):
        assert all(isinstance(action, Act) for action in script.actions)
        assert all(isinstance(key, str) for change in changes(script) for key in change)
        assert "partial_deliver" not in repr(script)


def all_changes(scripts):
    for script in scripts:
        yield from changes(script)
        yield from (fault.effect.changes for fault in script.faults if isinstance(fault.effect, Emit))


def test_cpg_lists_fit_the_arrays_of_libcpg():
    names = ["membership response", "confchg_callback event"]
    scripts = sample(server_scripts("shm", services="cpg", messages=names, damage=False), 20)
    for change in all_changes(scripts):
        assert change.get("member_count", 0) <= 128
        assert all(len(change.get(name, ())) <= 128 for name in ("left_list", "joined_list"))


def false_counts(script):
    key = (Lie.COUNT, "view_list_entries")
    return [change[key] for change in all_changes([script]) if key in change]


def test_false_counts_fit_the_buffer_of_libquorum():
    """The buffer has at least 64 KiB, and a node id takes 4 bytes. An array for 384 nodes must overflow."""
    scripts = server_scripts("shm", services="quorum", messages="notification event", damage=False)
    counts = [count for script in sample(scripts, 60) for count in false_counts(script)]
    assert 384 < max(counts) < 16_000


def test_damaging_scripts_have_extreme_counts():
    scripts = server_scripts("shm", services="quorum", messages="notification event")
    assert not missing_kinds(scripts, {"extreme": lambda count: count >= 2**31}, parts=false_counts)


def test_intact_scripts_have_unknown_events():
    kinds = {"unknown": shaped(SendEvent, message=shaped(AlmostValid, lie=Lie.ID))}
    assert not missing_kinds(server_scripts("shm", services="quorum", damage=False), kinds, parts=actions)


@pytest.mark.slow
def test_votequorum_is_flooded_by_faults():
    """Unlike `Act.FLOOD`, a fault waits until the client has sent its context."""

    def checked_faults(script):
        assert Act.FLOOD not in script.actions
        return script.faults

    names = ["status response", "expectedvotes_notification event"]
    scripts = server_scripts("shm", services="votequorum", messages=names, damage=False)
    kinds = {"flood": shaped(Fault, effect=shaped(Emit, count=lambda count: count > 129))}
    assert not missing_kinds(scripts, kinds, parts=checked_faults)


@pytest.mark.parametrize(
    ("message", "damage", "is_sent"),
    [("join", False, False), ("leave", False, False), ("finalize", False, True), ("join", True, True)],
)
def test_busy_never_traps_libcpg(message, damage, is_sent):
    """libcpg repeats `cpg_join` and `cpg_leave` for as long as they fail with BUSY."""
    layout = Frame("cpg", f"{message} response", {"error": 1}).layout
    errors = _Target(cpg.MESSAGES, layout, [], 1, damage).failed(st.none(), damage)
    kinds = {"busy": shaped(Fault, effect={"error": CsErrorCode.BUSY})}
    assert bool(missing_kinds(errors, kinds, limit=800)) != is_sent


def test_context_is_never_changed():
    """It may be a pointer of the client's."""
    names = ["status response", "expectedvotes_notification event"]
    scripts = sample(server_scripts("shm", services="votequorum", messages=names, damage=False), 20)
    changed = {name for change in all_changes(scripts) for name in change}
    assert "expected_votes" in changed
    assert "context" not in changed


@pytest.mark.parametrize("message", [QUORATE, QUORATE.message], ids=["recorded", "named"])
def test_faults_follow_selected_response(message):
    scripts = sample(server_scripts("shm", messages=[message], damage=False), 20)
    triggers = {fault.message for script in scripts for fault in script.faults}
    assert {name for name in triggers if name.endswith("response")} - {HANDSHAKE} == {QUORATE.message}


def test_socket_responses_stay_short():
    """libqb would write a long response past the end of the client's buffer."""
    service = ServiceMessages("blob")
    service.response("get", 1, "data" / c.GreedyBytes)
    scripts = sample(server_scripts("socket", services=service, damage=False), 20)
    assert max(len(change.get("data", b"")) for change in all_changes(scripts)) <= 40


def test_layout_selects_its_message():
    scripts = server_scripts("shm", services=["cpg"], messages=[cpg.JOIN_RESPONSE], damage=False)
    messages = {fault.message for script in sample(scripts, 50) for fault in script.faults}
    responses = {message for message in messages if message.endswith("response")}
    assert responses - {"connection response"} == {"join response"}


def test_layout_of_other_service_is_rejected():
    """The quorum service has a message of the same name."""
    with pytest.raises(ValueError, match="not a response or an event of the given services"):
        server_scripts(services=["quorum"], messages=[cfg.TRACKSTART_RESPONSE])
