"""A client that only waits for events sees the hostile server's cluster change."""

import sys

import pytest

from harness.waiting import DEADLINE
from tests.strategies.kinds import missing_kinds
from tests.strategies.sampling import sample
from tests.support import both_transports
from votequorum_ipc import TrackFlags
from votequorum_ipc.fuzzing import check_client
from votequorum_ipc.strategies import server_scripts
from votequorum_ipc.strategies.cases import Fault, Frame, Happening, ServerScript

EVENT = "v1_quorum_notification event"
HANDSHAKE = "connection response"
OUTAGE = [Happening("kill", (2,)), Happening("up", (2,))]

LISTENER = """
import contextlib, sys
from votequorum_ipc import Library, QuorumV1Notification, TrackFlags
from votequorum_ipc.blocking import Quorum

with contextlib.suppress(Library), Quorum.initialize(address=sys.argv[1]) as quorum:
    quorum.trackstart(TrackFlags(int(sys.argv[2])))
    for event in quorum:
        if isinstance(event, QuorumV1Notification):
            print(len(event.members))
"""


def member_counts(script, flags, address):
    command = [sys.executable, "-c", LISTENER, address, str(flags.value)]
    return check_client(command, script, address=address, timeout=DEADLINE).stdout.split()


@both_transports
def test_outage_follows_event(transport, unused_address):
    faults = tuple(Fault("quorum", EVENT, happening) for happening in OUTAGE)
    script = ServerScript(transport, healthy=True, faults=faults)
    assert member_counts(script, TrackFlags.CHANGES, unused_address) == ["3", "2", "3"]


@pytest.mark.extended
def test_outage_follows_handshake(unused_address):
    """If the client blocks before it subscribes, as on a slow disk, it misses the first outages."""
    faults = tuple(Fault("quorum", HANDSHAKE, happening) for happening in OUTAGE * 20)
    script = ServerScript(healthy=True, faults=faults)
    assert member_counts(script, TrackFlags.CHANGES_ONLY, unused_address)[-2:] == ["2", "3"]


RESPONSE = Frame("quorum", "trackstart response", {"error": 1})
NOTIFICATION = Frame(
    "quorum", "notification event", {"error": 1, "quorate": 1, "ring_seq": 4, "view_list": (1,)}
)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("recorded", "trigger"),
    [([NOTIFICATION, RESPONSE], NOTIFICATION.message), ([RESPONSE], HANDSHAKE), ([], HANDSHAKE)],
    ids=["event", "no event", "no recording"],
)
def test_scripts_have_outages(recorded, trigger):
    def has_outage(script):
        return [fault.effect for fault in script.faults if fault.message == trigger][-2:] == OUTAGE

    scripts = server_scripts("shm", services=["quorum"], messages=recorded, damage=False)
    assert not missing_kinds(scripts, {"outage": has_outage}, limit=2000)


@pytest.mark.thorough
def test_large_clusters_have_no_outages():
    """`corosync-quorumtool -m` would need more than the check's timeout to follow them."""
    scripts = sample(server_scripts("shm", messages=[RESPONSE], damage=False), 600)
    faults = [fault for script in scripts if script.nodes > 9 for fault in script.faults]
    assert faults
    assert not [each for each in faults if each.message == HANDSHAKE and isinstance(each.effect, Happening)]
