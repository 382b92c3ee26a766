"""The simulator's clock keeps moving, although floats can't represent its deadlines exactly."""

import itertools

import pytest
import trio
import trio.testing

from votequorum_ipc.cluster import ClusterConfig, Latency
from votequorum_ipc.daemon.engine import Engine


def starting_engine(age):
    """Return an engine with pending multicasts, which fails instead of spinning."""
    changes = itertools.count()

    def on_change():
        assert next(changes) < 1000

    engine = Engine(ClusterConfig.of(2), on_change, Latency(seed=1))
    engine.advance(age)
    engine.apply(engine.model.up, 1, 2)
    return engine


@pytest.mark.parametrize("start", [0, 1, 5e6, 1.8e9, 1e12])
@pytest.mark.parametrize("age", [0, 5e6, 1e9])
async def test_keep_time_lets_mock_clock_jump(start, age, autojump_clock):
    await trio.sleep(start)
    engine = starting_engine(age)
    fired = []
    for number in range(20):
        engine.set_alarm(number / 3, lambda: fired.append(engine.model.now - age))
    with trio.move_on_after(10):
        await engine.keep_time()
    assert engine.model.is_settled
    assert fired == pytest.approx([number / 3 for number in range(20)], abs=1e-6)


async def test_due_alarm_fires_while_clock_stands(mock_clock, nursery):
    engine = starting_engine(5)
    fired = trio.Event()
    engine.set_alarm(0, fired.set)
    nursery.start_soon(engine.keep_time)
    await trio.testing.wait_all_tasks_blocked()
    assert fired.is_set()


@pytest.mark.parametrize("age", [0, 5e6, 1e9])
def test_settle_stops_at_last_event(age):
    engine = starting_engine(age)
    engine.set_alarm(60, pytest.fail)
    engine.settle()
    model = starting_engine(age).model
    model.settle()
    assert engine.model.now == pytest.approx(model.now, rel=1e-15)
