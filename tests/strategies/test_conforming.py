"""`valid(conforming=True)` agrees with the specification, with recorded messages, and with our clients."""

import contextlib
import functools
import math
import re
import socket

import construct as c
import pytest
from hypothesis import Phase, find, settings
from hypothesis.vendor.pretty import pretty

from protocol_specs import conversations
from protocol_specs import frames as vectors
from tests.strategies import specification
from tests.strategies.sampling import sample
from votequorum_ipc import CsError, DispatchFlags, NameTooLong, blocking, wire
from votequorum_ipc.fuzzing.server import running_server
from votequorum_ipc.strategies import ServerScript, almost_valid, cases, valid
from votequorum_ipc.strategies.cases import Frame, Reply, SendEvent
from votequorum_ipc.strategies.combinators import independent
from votequorum_ipc.strategies.messages import MESSAGES
from votequorum_ipc.wire import Kind

# `find` prints the example that it has found, which can hold 16 KiB.
pytestmark = pytest.mark.filterwarnings("ignore:Generating overly large repr")

SEARCH = settings(
    max_examples=10_000, phases=[Phase.generate], database=None, derandomize=True, deadline=None
)


@functools.cache
def conforming(service, message, count=30):
    return sample(valid(services=service, messages=message, conforming=True), count)


def is_allowed(frame):
    try:
        specification.check(frame.service, frame.message, frame.fields, len(bytes(frame)))
    except (AssertionError, ValueError):
        return False
    return True


@functools.cache
def recorded():
    """Return the messages of corosync and its C clients, except refusals."""
    messages = list(conversations.messages())
    for service in wire.SERVICES:
        for frame in vectors.load(service):
            if (service, frame.message) in MESSAGES:
                messages.append((service, MESSAGES[service, frame.message].kind, frame.data))
    frames = []
    for service, kind, data in messages:
        if service in wire.SERVICES:
            layout = wire.identify(service, data, from_server=kind is not Kind.REQUEST)
            if not layout.is_failure:
                frames.append(Frame(service, str(layout), layout.decode(data)._asdict()))
    return frames


@pytest.mark.parametrize("service", wire.SERVICES)
def test_messages_follow_specification(service):
    for layout in wire.SERVICES[service]:
        for frame in conforming(service, str(layout)):
            data = bytes(frame)
            specification.check(service, frame.message, frame.fields, len(data))
            assert frame.layout.decode(data)._asdict() == frame.fields


def test_recordings_follow_specification():
    assert len(recorded()) > 300
    assert [frame for frame in recorded() if not is_allowed(frame)] == []


def shape(frame):
    """Describe a message by the values that its rules restrict."""
    fields = frame.fields
    if fields.get("error", 1) not in (0, 1):
        return "error", len(bytes(frame))
    enumerations = {"type", "state", "quorate", "connection_type", "iteration_type", "family"}
    lists = {"value", "left_list", "joined_list"}
    codes = [fields[name] for name in fields if name in enumerations]
    return *codes, *[not fields[name] for name in fields if name in lists]


@pytest.mark.thorough
def test_recorded_shapes_are_generated():
    examples = {(frame.service, frame.message, shape(frame)) for frame in recorded()}
    for service, message, real in sorted(examples, key=str):
        if real not in map(shape, conforming(service, message)):
            messages = valid(services=service, messages=message, conforming=True)
            find(messages, lambda frame, real=real: shape(frame) == real, settings=SEARCH)


@pytest.mark.parametrize("message", ["getinfo response", "get response", "confchg_callback event"])
def test_default_has_unknown_values(message):
    assert not all(map(is_allowed, sample(valid(messages=message), 30)))


def is_success(frame):
    return frame.fields.get("error", 1) == 1


def has_gap(fields):
    enabled = "".join(str(link[0]) for link in specification.links_of(fields["link_status"]))
    return re.search("10+1", enabled)


VARIETY = {
    "full list": ("quorum", "notification event", lambda fields: len(fields["view_list"]) == 384),
    "empty list": ("quorum", "notification event", lambda fields: not fields["view_list"]),
    "rejoined node": (
        "quorum",
        "v1_nodelist_notification event",
        lambda fields: set(fields["left_list"]) & set(fields["joined_list"]),
    ),
    "device": ("votequorum", "quorum_notification event", lambda fields: (0, 0) in fields["node_list"]),
    "full table": ("votequorum", "quorum_notification event", lambda fields: len(fields["node_list"]) == 386),
    "short prefix": ("cmap", "track_add request", lambda fields: len(fields["key_name"]) == 1),
    "empty value": ("cmap", "get response", lambda fields: fields["value_len"] == 0),
    "spare buffer": ("cmap", "get response", lambda fields: fields["value_len"] < len(fields["value"])),
    "IPv6": ("cfg", "get_node_addrs response", lambda fields: fields["family"] == socket.AF_INET6),
    "disabled link": ("cfg", "nodestatusget response", has_gap),
    "skipped link number": (
        "cfg",
        "ringstatusget response",
        lambda fields: fields["interface_count"] == 2 and fields["interfaces"][128:130] == b"2 ",
    ),
    "NUL in name": ("cpg", "deliver_callback event", lambda fields: fields["group_name"].endswith("\0")),
}


@pytest.mark.extended
@pytest.mark.parametrize("name", VARIETY)
def test_rare_shape_is_generated(name):
    service, message, condition = VARIETY[name]
    messages = valid(services=service, messages=message, conforming=True)
    frame = find(messages, lambda frame: is_success(frame) and condition(frame.fields), settings=SEARCH)
    assert is_allowed(frame)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("message", "field"), [("notification event", "view_list"), ("getinfo response", "qdevice_name")]
)
def test_field_is_rarely_empty(message, field):
    frames = sample(valid(messages=message, conforming=True), 400)
    assert sum(not frame.fields[field] for frame in frames) < 0.4 * len(frames)


def test_shortest_key_matches_daemon(any_shm_daemon):
    key = min((frame.fields["key_name"] for frame in conforming("cmap", "set request")), key=len)
    with blocking.Cmap.initialize() as cmap:
        cmap.set(key, "value")
        cmap.delete(key)
        with pytest.raises(NameTooLong):
            cmap.set(key[:-1], "value")


@pytest.mark.extended
def test_short_error_can_be_pasted_and_mutated():
    messages = valid(messages="nodestatusget response", conforming=True)
    errors = [case for case in sample(almost_valid(messages), 100) if not is_success(case.frame)]
    assert {len(bytes(case.frame)) for case in errors} == {32}
    for case in errors:
        assert bytes(eval(pretty(case), vars(cases))) == bytes(case) != bytes(case.frame)


def test_declared_messages_are_unaffected(monkeypatch):
    # Otherwise, later tests would unpickle this event instead of the built-in one.
    monkeypatch.setattr("votequorum_ipc.wire.layout._declared", {})
    service = wire.ServiceMessages("quorum")
    service.event("notification", 3, "quorate" / c.Int32un)
    assert sample(valid(services=service, conforming=True), 30) == sample(valid(services=service), 30)


CLIENTS = {
    "votequorum": (blocking.Votequorum.initialize, lambda client: client.getinfo()),
    "quorum": (blocking.Quorum.initialize, lambda client: client.getquorate()),
    "cmap": (blocking.Cmap.initialize, lambda client: client.get_or_none("a.key")),
    "cfg": (blocking.Cfg.initialize, lambda client: client.local_get()),
    "cpg": (blocking.Cpg.initialize, lambda client: client.local_get()),
}
"""For each service, how to connect, and a harmless call."""

CALLS = {
    ("votequorum", "status response"): lambda client: client.setexpected(1),
    ("votequorum", "getinfo response"): lambda client: client.getinfo(),
    ("votequorum", "qdevice_get_extra_info response"): lambda client: client.qdevice_get_extra_info(1),
    ("quorum", "getquorate response"): lambda client: client.getquorate(),
    ("cmap", "get response"): lambda client: client.get("totem.cluster_name"),
    ("cmap", "iter_next response"): lambda client: client.keys("quorum."),
    ("cfg", "ringstatusget response"): lambda client: client.ring_status_get(),
    ("cfg", "get_node_addrs response"): lambda client: client.get_node_addrs(1),
    ("cfg", "local_get response"): lambda client: client.local_get(),
    ("cfg", "nodestatusget response"): lambda client: client.node_status_get(1),
    ("cpg", "membership response"): lambda client: client.membership_get("a"),
    ("cpg", "local_get response"): lambda client: client.local_get(),
    ("cpg", "iteration_next response"): lambda client: client.members(),
}
"""The call that receives each response whose body a client interprets."""

FAILING_CALLS = {
    ("votequorum", "getinfo response"): lambda client: client.getinfo(99),
    ("cfg", "get_node_addrs response"): lambda client: client.get_node_addrs(99),
}

EVENTS = [key for key, layout in MESSAGES.items() if layout.kind is Kind.EVENT]


@pytest.mark.extended
@pytest.mark.parametrize(("service", "message"), FAILING_CALLS)
def test_real_error_is_frequent(shm_daemon, service, message):
    initialize, _ = CLIENTS[service]
    with initialize() as client, pytest.raises(CsError) as failure:
        FAILING_CALLS[service, message](client)
    # Near-copies of a few examples would distort the count.
    frames = sample(independent(valid(services=service, messages=message, conforming=True)), 250)
    errors = [frame.fields["error"] for frame in frames if not is_success(frame)]
    assert errors.count(failure.value.code) > len(errors) / 5


@contextlib.contextmanager
def client_of(service, *actions):
    """Connect to a healthy server that first performs `actions`, and check that it has sent them."""
    script = ServerScript(actions=actions, healthy=True)
    initialize, _ = CLIENTS[service]
    with (
        running_server(script, idle_timeout=math.inf) as server,
        initialize(address=server.address) as client,
    ):
        yield client
    assert {bytes(action.message) for action in actions} <= {sent.data for sent in server.session.sent}


@pytest.mark.extended
@pytest.mark.parametrize(("service", "message"), CALLS)
def test_client_accepts_response(service, message):
    for frame in conforming(service, message)[::2]:
        actions = [Reply(frame)]
        if message == "get response" and is_success(frame) and not frame.fields["value"]:
            # The client only requests the length after its buffer has been too small.
            too_small = frame.fields | {"error": 7}
            actions.insert(0, Reply(Frame(service, message, too_small)))
        with client_of(service, *actions) as client:
            try:
                CALLS[service, message](client)
            except CsError as error:
                if error.code != frame.fields["error"]:
                    raise


@pytest.mark.extended
@pytest.mark.parametrize(("service", "message"), EVENTS)
def test_client_accepts_event(service, message):
    _, call = CLIENTS[service]
    for frame in conforming(service, message)[::2]:
        with client_of(service, SendEvent(frame)) as client:
            call(client)
            client.dispatch(DispatchFlags.ALL)


def test_unused_interfaces_are_ignored():
    names = b"0 127.0.0.1".ljust(128, b"\0").ljust(2048, b"x")
    fields = {"interface_count": 1, "interfaces": names + b"OK\0".ljust(8192, b"x")}
    with client_of("cfg", Reply(Frame("cfg", "ringstatusget response", fields))) as client:
        assert client.ring_status_get() == [("0 127.0.0.1", "OK")]
