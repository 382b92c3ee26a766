"""Attacks with `damage=False` consist of episodes, each of which repeats a few moves."""

import itertools

import construct as c
import pytest

from tests.strategies.kinds import missing_kinds
from tests.strategies.sampling import sample
from votequorum_ipc.strategies import attacks
from votequorum_ipc.strategies.cases import Close, Connect, Pause, ReadEvents, Send
from votequorum_ipc.wire import FuzzHints, ServiceMessages

pytestmark = pytest.mark.extended

DOOR = ServiceMessages("door")
OPEN = DOOR.request("open", 1)
SHUT = DOOR.request("shut", 2)

LAMP = ServiceMessages("lamp")
DIM = LAMP.request("dim", 3, "level" / c.Int32un)
LAMP.fuzz_hints = FuzzHints(known_values={"level": [50, 100]})


def alternations(steps, first, second):
    """Count the changes between two requests."""
    requests = [step.data for step in steps if isinstance(step, Send) and step.data in (first, second)]
    return sum(old != new for old, new in itertools.pairwise(requests))


def cycles(steps):
    return alternations(steps, OPEN.encode(), SHUT.encode()) > 60


def test_kinds_of_episode():
    def has_pair(first, second):
        return lambda steps: any(
            isinstance(old, first) and isinstance(new, second) for old, new in itertools.pairwise(steps)
        )

    kinds = {
        "life cycles": cycles,
        "many clients": lambda steps: len({step.connection for step in steps if isinstance(step, Send)}) > 32,
        "many reconnects": lambda steps: steps.count(Close(0)) > 16,
        "leaves after a request": has_pair(Send, Close),
        "continues after a pause": has_pair(Pause, Send),
        "reads events": has_pair(Send, ReadEvents),
    }
    assert not missing_kinds(attacks(services=DOOR, damage=False), kinds, limit=1000)


def test_episode_toggles_known_values():
    kinds = {"toggles": lambda steps: alternations(steps, DIM.encode(level=50), DIM.encode(level=100)) > 60}
    assert not missing_kinds(attacks(services=LAMP, damage=False), kinds, limit=1000)


def test_requests_reach_their_service():
    for steps in sample(attacks(services=[DOOR, LAMP], damage=False), 10):
        services = {}
        for step in steps:
            if isinstance(step, Connect):
                services[step.connection] = step.service
            elif isinstance(step, Send):
                assert step.about.split()[0] in (services[step.connection], "arbitrary")


def test_episode_uses_two_services():
    def has_both(steps):
        return alternations(steps, OPEN.encode(), DIM.encode(level=50)) > 20

    assert not missing_kinds(attacks(services=[DOOR, LAMP], damage=False), {"both": has_both}, limit=1000)


def test_episodes_follow_conversation():
    conversation = (Connect(0, "door"), Send(0, b"knock"))
    kinds = {"both": lambda steps: steps[:2] == conversation and cycles(steps)}
    strategy = attacks(services=DOOR, conversations=[conversation], damage=False)
    assert not missing_kinds(strategy, kinds, limit=1000)


def test_episodes_respect_limits():
    """The first `Connect` doesn't count."""
    cases = sample(attacks(100, services=DOOR, damage=False, exclude=[SHUT]), 40)
    assert 90 <= max(map(len, cases)) <= 101
    assert not any(step.data == SHUT.encode() for steps in cases for step in steps if isinstance(step, Send))
