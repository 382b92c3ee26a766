"""Check how the fuzzer recognizes and avoids the steps that trigger known failures."""

from fuzz.known import Known, features
from votequorum_ipc.strategies.steps import Close, Connect, Poke, Send, Step, Truncate


def test_known_corosync_crashes_are_not_triggered_again() -> None:
    """The step that completes a known combination of features is removed."""
    steps: tuple[Step, ...] = (
        Connect(0, "votequorum"),
        Poke(0, "request", "read_pt", 1),
        Truncate(0, "event", "data", 0),
        Poke(0, "response", "word_size", 1),
        Close(0),
    )
    known = Known()
    known.add(frozenset({"a false read_pt", "event data truncated"}))
    known.add(frozenset({"a false word_size"}))
    assert known.unknown_part(steps) == (steps[0], steps[1], steps[4])


def test_requests_are_classified_by_target_service() -> None:
    request = Send(0, b"\7\0\0\0", about="cmap track_add request")
    assert features([Connect(0, "cfg"), request])[1] == {"cfg request 7"}
    assert features([Connect(0, "cmap"), request])[1] == {"cmap track_add request"}
