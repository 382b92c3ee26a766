"""Some attacks with `damage=False` begin with a long walk over a few plausible requests."""

import itertools

import construct as c
import pytest
from hypothesis import given, seed, settings

from tests.strategies.kinds import Complete, missing_kinds
from tests.strategies.sampling import sample
from votequorum_ipc.strategies import attacks, fuzz_settings
from votequorum_ipc.strategies.cases import Connect, Send
from votequorum_ipc.wire import FuzzHints, ServiceMessages

pytestmark = pytest.mark.extended

DOOR = ServiceMessages("door")
OPEN = DOOR.request("open", 1)
SHUT = DOOR.request("shut", 2)

LAMP = ServiceMessages("lamp")
DIM = LAMP.request("dim", 3, "level" / c.Int32un)
LAMP.fuzz_hints = FuzzHints(known_values={"level": [50, 100]})


def alternations(steps, first, second):
    """Count the changes between two requests. Without a walk, there are fewer than 50."""
    requests = [step.data for step in steps if isinstance(step, Send) and step.data in (first, second)]
    return sum(old != new for old, new in itertools.pairwise(requests))


def cycles(steps):
    return alternations(steps, OPEN.encode(), SHUT.encode()) > 60


def test_kinds_of_walk():
    def leaves_after_request(steps):
        pairs = itertools.pairwise(steps)
        return any(isinstance(new, Connect) and old.connection == new.connection > 1 for old, new in pairs)

    kinds = {
        "life cycles": cycles,
        "several clients": lambda steps: cycles(steps) and steps[1:3] == (Connect(2, DOOR), Connect(3, DOOR)),
        "reconnect": lambda steps: cycles(steps) and leaves_after_request(steps[:100]),
    }
    assert not missing_kinds(attacks(services=DOOR, damage=False), kinds, limit=1000)


def test_walk_toggles_known_values():
    kinds = {"toggles": lambda steps: alternations(steps, DIM.encode(level=50), DIM.encode(level=100)) > 60}
    assert not missing_kinds(attacks(services=LAMP, damage=False), kinds, limit=1000)


def test_walk_uses_two_services():
    def has_both(steps):
        services = {step.connection: step.service for step in steps[:8] if isinstance(step, Connect)}
        used = {
            (services.get(step.connection), step.about) for step in steps[8:100] if isinstance(step, Send)
        }
        return cycles(steps) and {pair for pair in used if "dim" in pair[1]} == {("lamp", "lamp dim request")}

    assert not missing_kinds(attacks(services=[DOOR, LAMP], damage=False), {"both": has_both}, limit=3000)


def test_walk_follows_conversation():
    conversation = (Connect(0, "door"), Send(0, b"knock"))
    kinds = {"both": lambda steps: steps[:2] == conversation and cycles(steps)}
    strategy = attacks(services=DOOR, conversations=[conversation], damage=False)
    assert not missing_kinds(strategy, kinds, limit=1000)


def test_walk_respects_limits():
    """The first `Connect` and the last `Close` don't count."""
    cases = sample(attacks(100, services=DOOR, damage=False, exclude=[SHUT]), 40)
    assert 100 <= max(map(len, cases)) <= 102
    assert not any(step.data == SHUT.encode() for steps in cases for step in steps if isinstance(step, Send))


@pytest.mark.slow
def test_hypothesis_shrinks_walk():
    """It has to if a test also generates other values. It takes about 100 runs to get that far."""
    runs = itertools.count()

    @seed(1)
    @settings(fuzz_settings, database=None)
    @given(attacks(services=DOOR, damage=False))
    def search(steps):
        if next(runs) > 1000:
            raise Complete("still long")
        if cycles(steps) and len(steps) < 100:
            raise Complete("short")
        assert not cycles(steps)

    with pytest.raises(Complete, match="short"):
        search()
