"""Check that the strategies generate the values that they promise, and that those values shrink well."""

from __future__ import annotations

import inspect
import random
import subprocess
import sys
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import Phase, find, given, settings
from hypothesis import strategies as st
from hypothesis.control import current_build_context
from hypothesis.vendor.pretty import RepresentationPrinter, pretty

from votequorum_ipc import Quorum, Votequorum
from votequorum_ipc.cluster import Cluster, ClusterConfig
from votequorum_ipc.errors import MessageError
from votequorum_ipc.strategies import (
    AlmostValid,
    Call,
    Frame,
    FrameBurst,
    Lie,
    RingBurst,
    ServerScript,
    almost_valid,
    arbitrary,
    attacks,
    call_sequences,
    calls,
    cases,
    cluster_configs,
    control_lies,
    damaged_ring_scripts,
    frame_bursts,
    frames,
    handshake_responses,
    happenings,
    ring_bursts,
    ring_cuts,
    ring_lies,
    ring_scripts,
    server_scripts,
    valid,
)
from votequorum_ipc.strategies.actions import Act, Damage, Say
from votequorum_ipc.strategies.attacks import without_excluded
from votequorum_ipc.strategies.clusters import starts
from votequorum_ipc.strategies.messages import MESSAGES, layouts
from votequorum_ipc.strategies.mutations import mutation_sites
from votequorum_ipc.strategies.rings import Write
from votequorum_ipc.strategies.steps import (
    HONEST_SIZE,
    Close,
    Connect,
    Pause,
    ReadEvents,
    Send,
    Step,
    Truncate,
)
from votequorum_ipc.wire import SERVICES, Kind, votequorum

INT32_MIN = -(2**31)
UINT32_MAX = 2**32 - 1

ID_FIELD = slice(0, 4)
SIZE_FIELD = slice(8, 12)
"""The bytes of these fields in a libqb header."""

many_examples = settings(max_examples=60, deadline=None)
few_examples = settings(max_examples=20, deadline=None)
exhaustive = settings(max_examples=3_000, deadline=None, database=None)


def minimal_example(strategy: st.SearchStrategy[Any], predicate: Callable[[Any], bool], seed: int = 4) -> Any:
    """Return the smallest example that satisfies `predicate`, as hypothesis would report it for a failure."""
    # Use a fixed seed, because with some seeds the shrinker stops before it reaches the smallest example.
    return find(strategy, predicate, settings=exhaustive, random=random.Random(seed), database_key=None)


# --- messages ---


@given(valid())
@many_examples
def test_valid_frame_round_trip(frame: Frame) -> None:
    assert MESSAGES[frame.service, frame.message] is frame.layout
    assert frame.layout.decode(frame.data)._asdict() == frame.fields


@given(almost_valid())
@many_examples
def test_almost_valid_frame_has_one_mutation(case: AlmostValid) -> None:
    original = case.frame.data
    mutated = case.data
    if case.lie is Lie.LENGTH:
        assert len(mutated) == case.value != len(original)
        return
    assert len(mutated) == len(original)
    differing = {index for index in range(len(original)) if original[index] != mutated[index]}
    assert differing
    containing_fields = [
        site.name
        for site in mutation_sites(case.layout, original)
        if differing <= set(range(site.start, site.start + site.size))
    ]
    assert containing_fields.count(case.field) == 1


@pytest.mark.thorough
def test_every_kind_of_mutation_is_generated() -> None:
    generated: set[Lie] = set()

    @settings(max_examples=1000, deadline=None, database=None)
    @given(almost_valid(valid(services=("votequorum", "cmap"))))
    def collect(case: AlmostValid) -> None:
        generated.add(case.lie)

    collect()
    assert generated == set(Lie)


def fails_to_decode(case: AlmostValid) -> bool:
    try:
        case.layout.decode(case.data)
    except MessageError:
        return True
    return False


@pytest.mark.parametrize("seed", range(4))
def test_invalid_frame_shrinks_to_a_minimal_example(seed: int) -> None:
    # Pretend that a decoder fails whenever the size field is wrong. Everything else should shrink away.
    case = minimal_example(almost_valid(), lambda case: case.lie is Lie.SIZE and fails_to_decode(case), seed)
    assert repr(case) == (
        "AlmostValid(frame=Frame(service='votequorum', message='trackstop request', fields={}), "
        "lie=Lie.SIZE, field='size', value=0)"
    )


@pytest.mark.thorough
def test_shrinks_to_minimal_message() -> None:
    case = minimal_example(
        frames(services=("votequorum",), kinds=(Kind.EVENT,)),
        lambda case: (
            isinstance(case, AlmostValid) and case.lie is Lie.COUNT and "nodelist" in case.frame.message
        ),
        seed=2,
    )
    fields = dict(case.frame.fields)
    # There are two minimal results: a count of 1 with an empty list, or a count of 0 with one node.
    assert (fields.pop("node_list"), case.value) in [((), 1), ((0,), 0)]
    assert fields == {"error": 1, "context": 0, "ring_id": (0, 0)}
    assert case.field == "node_list_entries"


def test_arbitrary_bytes_shrink_to_empty() -> None:
    assert minimal_example(arbitrary(), lambda data: True) == b""


@pytest.mark.parametrize("services", [("quorum",), ("cmap", "cfg")])
@pytest.mark.parametrize("kind", Kind)
def test_messages_can_be_filtered_by_service(services: tuple[str, ...], kind: Kind) -> None:
    """Layouts are selected by both service and kind of message."""
    selected = layouts(services=services, kinds=(kind,))
    expected = {(name, layout) for name in services for layout in SERVICES[name] if layout.kind is kind}
    assert expected
    assert {(service.name, layout) for service, layout in selected} == expected


def test_messages_to_generate_can_be_selected_by_name() -> None:
    assert {str(layout) for _, layout in layouts(messages=["getinfo response"])} == {"getinfo response"}


def test_service_filter_accepts_a_single_name() -> None:
    assert {service.name for service, _ in layouts(services="votequorum")} == {"votequorum"}
    quick = settings(phases=[Phase.generate], database=None)
    assert find(calls(services="votequorum", methods="getinfo"), bool, settings=quick).method == "getinfo"
    [first, *_] = find(attacks(services="cmap"), bool, settings=quick)
    assert isinstance(first, Connect)
    assert first.service == "cmap"


@pytest.mark.parametrize(
    ("create_strategy", "message"),
    [
        (lambda: valid(services=["vq"]), "unknown service 'vq'; closest matches: .*votequorum"),
        (lambda: valid(kinds=["events"]), "unknown kind 'events'; closest matches: event"),
        (
            lambda: valid(messages=["getinfo"]),
            "unknown message 'getinfo'; closest matches: getinfo request, getinfo response",
        ),
        (lambda: valid(services=["quorum"], messages=["getinfo response"]), "no message matches"),
        (
            lambda: call_sequences(services=["votequorum"], methods=["getinf"]),
            "unknown method 'getinf'; closest matches: getinfo",
        ),
        (lambda: call_sequences(methods=[]), "no message matches"),
        (lambda: attacks(services=["vq"]), "unknown service 'vq'; closest matches: .*votequorum"),
        (lambda: server_scripts("sock"), "unknown transport 'sock'; closest matches: socket, shm"),
        (
            lambda: server_scripts(messages=["getinfo"]),
            "unknown message 'getinfo'; closest matches: getinfo response",
        ),
    ],
)
def test_misspelled_name_error_lists_close_matches(create_strategy: Callable[[], Any], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        create_strategy()


@given(frames())
@few_examples
def test_frames_convert_to_bytes(message: Frame | AlmostValid | bytes) -> None:
    assert bytes(message) == (message if isinstance(message, bytes) else message.data)


# --- rings, servers, attacks, calls, clusters ---


@given(ring_lies() | ring_cuts() | control_lies())
@few_examples
def test_generated_shm_corruptions_fit_in_32_bits(corruption: Any) -> None:
    assert INT32_MIN <= corruption.value <= UINT32_MAX


@pytest.mark.thorough
def test_ring_buffer_strategy_shrinks_well() -> None:
    def is_large_write(step: object) -> bool:
        return isinstance(step, Write) and step.size > 24

    script = minimal_example(ring_scripts(), lambda script: any(map(is_large_write, script.steps)))
    # Only one large message remains, and it is the last step. Its exact size depends on the seed.
    assert list(filter(is_large_write, script.steps)) == [script.steps[-1]]


def test_generated_test_data_is_not_repetitive() -> None:
    data = Write(size=4096, fill=7).data
    words = [data[index : index + 4] for index in range(0, len(data), 4)]
    assert len(set(words)) == len(words)
    assert Write(size=5, fill=7).data == data[:5]


@pytest.mark.thorough
def test_server_misbehavior_shrinks_to_a_single_action() -> None:
    script = minimal_example(
        server_scripts(), lambda script: any(isinstance(action, Damage) for action in script.actions), seed=1
    )
    assert len(script.actions) == 1
    assert script == ServerScript("shm", actions=script.actions)


@pytest.mark.thorough
def test_shrunk_case_ends_with_failing_step() -> None:
    attack = minimal_example(
        attacks(4), lambda steps: any(isinstance(step, Truncate) for step in steps), seed=6
    )
    # Irrelevant steps may remain in between. `fuzz.targets.corosync` has its own shrinker to remove those.
    assert type(attack[0]) is Connect
    assert type(attack[-1]) is Truncate


KILLNODE = (2).to_bytes(4, sys.byteorder)
TRYSHUTDOWN = (3).to_bytes(4, sys.byteorder)
"""The ids of cfg's shutdown requests, from corosync's ipc_cfg.h."""
SHUTDOWN = (Connect(0, "cfg"), Send(0, KILLNODE + bytes(12)), Send(0, TRYSHUTDOWN + bytes(12)))


@given(attacks(services="cfg", conversations=[SHUTDOWN]))
@few_examples
def test_shutdown_requests_are_not_generated(steps: tuple[Step, ...]) -> None:
    """They are omitted even from a recorded conversation that the attack replays."""
    assert isinstance(steps[0], Connect)
    assert not {step.data[ID_FIELD] for step in steps if isinstance(step, Send)} & {KILLNODE, TRYSHUTDOWN}


@pytest.mark.extended
@given(attacks(damage=False))
@few_examples
def test_attacks_can_leave_the_transport_undamaged(steps: tuple[Step, ...]) -> None:
    """Without damage, an attack does only what a libqb client can do."""
    sizes = {}
    for step in steps:
        match step:
            case Connect():
                assert step.max_msg_size >= HONEST_SIZE
                sizes[step.connection] = step.max_msg_size
            case Send():
                assert (step.posts, step.bells, step.chunk_size) == (1, 1, None)
                assert len(step.data) <= sizes[step.connection]
            case _:
                assert isinstance(step, Close | Pause | ReadEvents)


@given(server_scripts(damage=False))
@many_examples
def test_fuzz_server_can_be_limited_to_intact_messages(script: ServerScript) -> None:
    """With `damage=False`, messages have the right size and are not late, repeated or reordered."""
    assert script.paths == ServerScript().paths
    assert script.cut is None
    for action in script.actions:
        if isinstance(action, Act):
            assert action not in (Act.LATE, Act.TWICE, Act.SWAP)
        else:
            assert isinstance(action, cases.Reply | cases.SendEvent)
            data = bytes(action.message)
            original = getattr(action.message, "frame", action.message)
            assert len(data) == len(bytes(original)) == int.from_bytes(data[SIZE_FIELD], sys.byteorder)


def test_fuzzer_excludes_cfg_killnode_request() -> None:
    """A request with the same id is kept if it goes to another service."""
    kill = Send(0, KILLNODE)
    assert without_excluded((Connect(0, "cfg"), kill)) == (Connect(0, "cfg"),)
    assert without_excluded((Connect(0, "cmap"), kill)) == (Connect(0, "cmap"), kill)


@given(call_sequences())
@few_examples
def test_generated_calls_match_signatures(sequence: tuple[Call, ...]) -> None:
    """No argument is unknown, and no required argument is missing."""
    for call in sequence:
        client = {"votequorum": Votequorum, "quorum": Quorum}[call.service]
        inspect.signature(getattr(client, call.method)).bind("self", **call.arguments)


@given(st.data())
@few_examples
def test_generated_faults_are_valid_for_cluster(data: st.DataObject) -> None:
    config: ClusterConfig = data.draw(cluster_configs())
    assert starts(config)
    cluster = Cluster(config)
    cluster.up(*config.nodeids)
    for fault in data.draw(happenings(config)):
        fault.happen(cluster)
    assert set(cluster.nodes) <= set(config.nodeids)


ANY_CASE: st.SearchStrategy[Any] = st.one_of(
    frames(),
    ring_scripts(),
    damaged_ring_scripts(),
    server_scripts(),
    server_scripts(damage=False),
    attacks(damage=False),
    handshake_responses(),
    attacks(),
    call_sequences(),
    frame_bursts(),
    ring_bursts(),
    cluster_configs(),
    cluster_configs().flatmap(happenings),
)


@given(ANY_CASE)
@few_examples
def test_pretty_printed_case_can_be_evaluated(case: Any) -> None:
    printer = RepresentationPrinter(context=current_build_context())
    printer.pretty(case)
    assert eval(printer.getvalue(), vars(cases)) == case


@pytest.mark.extended
@given(ANY_CASE)
@many_examples
def test_repr_of_generated_input_round_trips(case: Any) -> None:
    assert eval(repr(case), vars(cases)) == case


def test_pretty_printed_case_is_compact() -> None:
    """Default arguments are omitted, and long lines are wrapped."""
    assert pretty(Send(0, b"", bells=0)) == "Send(0, b'', bells=0)"
    assert pretty(ServerScript()) == "ServerScript()"
    response = Frame("votequorum", "getinfo response", dict.fromkeys(votequorum.GETINFO_RESPONSE.fields, 0))
    assert max(map(len, pretty((Say(response),)).splitlines())) < 80


def test_repeated_bytes_are_printed_compactly() -> None:
    assert pretty(Send(0, b"ab" + bytes(8000) + b"c")) == "Send(0, b'ab' + b'\\x00' * 8000 + b'c')"


def test_enum_repr_can_be_evaluated() -> None:
    assert eval(repr(Act.LATE), vars(cases)) is Act.LATE


@pytest.mark.extended
@given(frame_bursts(), ring_bursts())
@few_examples
def test_same_seed_gives_same_mutations(frames: FrameBurst, ring: RingBurst) -> None:
    assert list(frames.variants()) == list(frames.variants())
    assert list(ring.variants(3072)) == list(ring.variants(3072))
    assert len(set(frames.variants())) > frames.count / 2


# --- installation ---


def test_missing_hypothesis_names_extra() -> None:
    code = "import sys; sys.modules['hypothesis'] = None; from votequorum_ipc.strategies import valid"
    process = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert "requires hypothesis" in process.stderr
    assert "'.[fuzz]'" in process.stderr
