"""Each target generates the kinds of case that its checks need."""

import pytest

from fuzz.target import find_targets
from fuzz.targets.together import FAULTS
from tests.strategies.kinds import missing_kinds, shaped
from tests.strategies.sampling import sample
from votequorum_ipc.strategies.cases import (
    AlmostValid,
    Close,
    Frame,
    FrameBurst,
    RingBurst,
    RingScript,
    Send,
    ServerScript,
    Truncate,
)

pytestmark = pytest.mark.extended

TARGETS = find_targets()


def has_step(cls):
    return lambda steps: any(isinstance(step, cls) for step in steps)


def replays_conversation(steps):
    """Generated requests remember the message that they were encoded from."""
    return any(
        isinstance(step, Send) and type(step.data) is bytes and "request" in step.about for step in steps
    )


ATTACKS = {"damage": has_step(Truncate), "conversation": replays_conversation}

KINDS = {
    "codec": {"valid": shaped(Frame), "mutated": shaped(AlmostValid), "bytes": shaped(bytes)},
    "ring": {"intact": shaped(RingScript, lies=()), "damaged": shaped(RingScript, lies=bool)},
    "client": {"messages": shaped(FrameBurst), "rings": shaped(RingBurst)},
    "hostile-server": {
        "socket": shaped(ServerScript, transport="socket"),
        "shm": shaped(ServerScript, transport="shm"),
        "damage": shaped(ServerScript, cut=bool),
    },
    "hostile-client-shm": ATTACKS,
    "corosync-shm": ATTACKS,
    "corosync-together": {
        "requests": lambda case: has_step(Send)(case.first) and has_step(Send)(case.second),
        "disconnect": lambda case: has_step(Close)(case.first),
        "second connection": lambda case: any(step.connection == 1 for step in case.first),
        **{fault: lambda case, fault=fault: case.meanwhile == fault for fault in FAULTS},
    },
}


@pytest.mark.parametrize("name", KINDS)
def test_kinds_of_case(name):
    assert not missing_kinds(TARGETS[name].cases, KINDS[name])


@pytest.mark.extended
def test_together_registers_no_device():
    """Its clients disconnect without waiting for a response, which a registration doesn't allow."""
    requests = set()
    for case in sample(TARGETS["corosync-together"].cases, 200):
        requests.update(step.about for step in case.joined() if isinstance(step, Send))
    assert any("qdevice_" in request for request in requests)
    assert not any("qdevice_register" in request for request in requests)
