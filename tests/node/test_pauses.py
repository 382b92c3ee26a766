"""Tests that nothing trusts a ring that the other nodes may have left while corosync was paused."""

import contextlib
import time
from dataclasses import replace

import pytest
import trio

from harness.config import Config, Node
from harness.waiting import DEADLINE, eventually_async
from votequorum_ipc import BeingDecided, Cmap, RingId, cluster_status, watch_quorum
from votequorum_ipc._running.permit import QuorumPermit
from votequorum_ipc.node._config.failover_times import FailoverTimes
from votequorum_ipc.node._following.pauses import PauseDetector
from votequorum_ipc.node._following.ring_check import RingCheck
from votequorum_ipc.node.overview import Observer, read_once
from votequorum_ipc.testing import simulated_cluster
from votequorum_ipc.testing.cluster import configuration
from votequorum_ipc.types import SchedulingMiss

FAILOVER = FailoverTimes(token=3, consensus=4, device=0, decision=0)
RING = RingId(1, 4)
WALL_TIME = 1000


def miss(age, delay):
    return SchedulingMiss((WALL_TIME - age) * 1000, delay * 1000)


def detector_after(*misses):
    detector = PauseDetector()
    detector.on_misses(misses, 0, WALL_TIME, FAILOVER)
    return detector


# --- The state machine ---


@pytest.mark.parametrize(
    ("misses", "suspect"),
    [
        ([], False),
        ([miss(age=0, delay=2.9)], False),
        ([miss(age=0, delay=3.1)], True),
        ([miss(age=6, delay=60)], True),
        ([miss(age=8, delay=60)], False),
        ([miss(age=0, delay=2.5), miss(age=3, delay=60)], True),
    ],
)
def test_only_long_and_recent_freezes_make_quorum_unknown(misses, suspect):
    assert detector_after(*misses).is_suspect(0) == suspect


def test_freeze_detection_tolerates_clock_going_back():
    """A timestamp in the future, after the clock was set back, must not keep the ring suspect."""
    detector = detector_after(miss(age=-3600, delay=60))
    assert detector.is_suspect(6.9)
    detector.on_misses([miss(age=-3600, delay=60)], 7, WALL_TIME + 7, FAILOVER)
    assert not detector.is_suspect(7)


def test_pause_is_detected_despite_clock_jump():
    detector = detector_after()
    detector.on_misses([miss(age=3600, delay=60)], 1, WALL_TIME, FAILOVER)
    assert detector.is_suspect(1)


def test_new_totem_token_confirms_quorum_after_a_freeze():
    """After corosync was paused, its membership is trusted again once a new token arrives."""
    detector = detector_after(miss(age=1, delay=60))
    detector.on_ring(RING, 10, 0)
    detector.on_ring(RING, 11, 0.5)
    assert detector.is_suspect(0.5)
    assert not detector.is_suspect(0.6)


def test_tokens_queued_during_a_freeze_are_ignored():
    """Tokens that were queued during the pause don't prove that the ring still exists."""
    detector = detector_after(miss(age=0, delay=60))
    for now, token_count in [(0, 10), (0.01, 12), (0.1, 14), (5, 14)]:
        detector.on_ring(RING, token_count, now)
    assert detector.is_suspect(60)


def test_new_ring_id_is_trusted_after_a_freeze():
    detector = detector_after(miss(age=0, delay=60))
    detector.on_ring(RING, None, 0)
    detector.on_ring(RingId(1, 8), None, 0)
    assert not detector.is_suspect(0)


def test_second_pause_needs_new_proof():
    detector = detector_after(miss(age=1, delay=60))
    detector.on_ring(RING, token_count=10, now=0)
    detector.on_ring(RING, token_count=11, now=1)
    assert not detector.is_suspect(2)
    detector.on_resume(60, FAILOVER)
    assert detector.is_suspect(61)


@pytest.mark.parametrize(("ring", "token_count"), [(RING, 11), (RingId(1, 8), 10)], ids=["token", "ring"])
def test_progress_between_pauses_is_no_proof(ring, token_count):
    detector = detector_after(miss(age=1, delay=60))
    detector.on_ring(RING, token_count=10, now=0)
    detector.on_resume(60, FAILOVER)
    detector.on_ring(ring, token_count, now=61)
    assert detector.is_suspect(62)


def test_older_pause_does_not_shorten_doubt():
    detector = detector_after(miss(age=0, delay=60))
    detector.on_resume(-100, FAILOVER)
    assert detector.is_suspect(1)


def test_known_pauses_are_not_repeated():
    misses = [miss(age=100, delay=60), miss(age=200, delay=60)]
    detector = detector_after(*misses)
    detector.on_misses(misses, 1, WALL_TIME + 1, FAILOVER)
    assert not detector.is_suspect(1)


def test_cleared_token_count_is_no_proof():
    detector = detector_after(miss(age=1, delay=60))
    detector.on_ring(RING, token_count=10, now=0)
    detector.on_ring(RING, token_count=0, now=1)
    assert detector.is_suspect(2)


def test_token_dates_from_previous_count():
    detector = detector_after(miss(age=1, delay=60))
    detector.on_ring(RING, token_count=10, now=1)
    detector.on_ring(RING, token_count=11, now=50)
    assert detector.token_seen_after == 1


def test_more_tokens_do_not_postpone_trust():
    detector = detector_after(miss(age=1, delay=60))
    for now in range(3):
        detector.on_ring(RING, token_count=10 + now, now=now)
    assert not detector.is_suspect(2)


# --- The simulator ---


@pytest.fixture
async def cluster():
    async with simulated_cluster(3, detection_delay=True) as cluster:
        cluster.settle()
        yield cluster


def pause(cluster, seconds, *, isolate):
    cluster.pause(1)
    if isolate:
        cluster.partition({1}, {2, 3})
    cluster.advance(seconds)
    cluster.resume(1)


async def test_quorum_is_unknown_right_after_corosync_resumes(autojump_clock, cluster):
    """A watcher that was idle during the pause must not report its previous result."""
    async with watch_quorum(cluster.address(1)) as watcher:
        assert (await watcher.current()).quorate
        pause(cluster, 20, isolate=True)
        assert isinstance((await watcher.current()).error, BeingDecided)


@pytest.mark.parametrize("patience", [1.5, 60, None])
async def test_watcher_ignores_stale_quorum_after_pause(autojump_clock, cluster, patience):
    """The watcher starts after the pause, during which the node was isolated."""
    pause(cluster, 20, isolate=True)
    async with watch_quorum(cluster.address(1), patience=patience) as watcher, trio.open_nursery() as nursery:
        nursery.start_soon(cluster.keep_time)
        assert not (await anext(watcher)).quorate
        nursery.cancel_scope.cancel()


async def test_watcher_sees_quorum_lost_during_pause(autojump_clock, cluster):
    """A query sent while corosync is paused does not return the quorum from before the pause."""

    async def resume_later():
        await trio.sleep(20)
        cluster.advance(20)
        cluster.resume(1)
        await cluster.keep_time()

    async with watch_quorum(cluster.address(1), patience=60) as watcher, trio.open_nursery() as nursery:
        assert (await watcher.current()).quorate
        cluster.pause(1)
        cluster.partition({1}, {2, 3})
        nursery.start_soon(resume_later)
        assert (await watcher.current()).quorate is False
        nursery.cancel_scope.cancel()


async def test_watch_quorum_reports_daemon_pause_promptly(autojump_clock, cluster):
    """The iterating task holds a QUORATE view, so `patience` must not delay the next one."""
    async with watch_quorum(cluster.address(1), patience=60) as watcher:
        assert (await anext(watcher)).quorate
        pause(cluster, 20, isolate=True)
        with trio.fail_after(1.01):
            assert isinstance((await anext(watcher)).error, BeingDecided)


async def test_node_isolated_while_paused_is_inquorate(autojump_clock, cluster):
    """`cluster_status` reports no quorum if the node was isolated while it was paused."""
    pause(cluster, 20, isolate=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cluster.keep_time)
        assert not (await cluster_status(cluster.address(1))).quorate
        nursery.cancel_scope.cancel()


async def test_quorum_is_unknown_after_daemon_pause(autojump_clock, cluster):
    """`status` and `health` use `read_once`, and the exporter uses an `Observer`."""
    pause(cluster, 20, isolate=True)
    assert (await read_once(cluster.address(1), decided_within=1)).reported.being_decided
    async with Observer(cluster.address(1)) as observer:
        assert (await observer.read()).status is None


async def test_work_is_not_started_on_a_node_that_was_frozen(autojump_clock, cluster):
    pause(cluster, 20, isolate=True)
    async with contextlib.aclosing(QuorumPermit(cluster.address(1))) as permit:
        assert (await permit.next_permission()).deadline is None


@pytest.mark.parametrize("seconds", [0.5, 3.2, 20])
async def test_freezing_corosync_causes_no_false_quorum_loss(autojump_clock, cluster, seconds):
    async with watch_quorum(cluster.address(1)) as watcher:
        await watcher.current()
        pause(cluster, seconds, isolate=False)
        assert (await watcher.current()).quorate
    assert (await cluster_status(cluster.address(1))).quorate


async def test_outdated_token_statistic_causes_no_false_alarm(autojump_clock, cluster):
    """corosync computes the age when it resumes, and keeps reporting that value for 1.5 s."""
    pause(cluster, 20, isolate=False)
    cluster.set_statistic(1, "stats.srp.time_since_token_last_received", 20_000)
    async with watch_quorum(cluster.address(1)) as watcher:
        assert (await watcher.current()).quorate


async def test_partition_during_status_query_is_detected(autojump_clock, monkeypatch):
    """The statistics are read after the status, which may be outdated by then."""
    run_check = RingCheck.run

    async def overtaken(*args):
        cluster.partition({1}, {2, 3})
        return await run_check(*args)

    monkeypatch.setattr(RingCheck, "run", overtaken)
    async with simulated_cluster(3) as cluster:
        assert not (await cluster_status(cluster.address(1))).quorate


# --- The real daemon ---


async def read_misses(address=None):
    async with Cmap.initialize(map="stats", address=address) as stats:
        return await stats.items("stats.schedmiss.")


@pytest.mark.parametrize(("seconds", "count"), [(2.5, 0), (3, 2)])
async def test_simulator_records_long_freezes_as_schedmiss(autojump_clock, cluster, seconds, count):
    """The token timeout of three nodes is 3.65 s, and corosync's threshold is 80% of that."""
    pause(cluster, seconds, isolate=False)
    assert len(await read_misses(cluster.address(1))) == count


async def test_simulated_pause_stats_match_corosync(start_daemon):
    daemon = start_daemon(Config(totem={"token": 500}))
    with daemon.namespace():
        with daemon.frozen():
            await trio.sleep(0.7)  # the fault itself
            resumed_at = time.time() - 0.02  # corosync uses a coarse clock
        await cluster_status()
        real = await read_misses()
    async with simulated_cluster(config=replace(configuration(1, {}), token=500)) as cluster:
        pause(cluster, 0.7, isolate=False)
        simulated = await read_misses(cluster.address(1))
    assert simulated.keys() == {"stats.schedmiss.0.delay", "stats.schedmiss.0.timestamp"}
    for values in (real, simulated):
        assert values["stats.schedmiss.0.delay"] >= 700
        assert values["stats.schedmiss.0.timestamp"] >= int(resumed_at * 1000)


async def test_idle_ring_is_trusted_after_clock_step(start_daemon, monkeypatch):
    """The record of an old pause lies in the future, and corosync holds the token for over two minutes."""
    old_pause = SchedulingMiss(int(time.time() + 3600) * 1000, 1_000_000)
    on_misses = PauseDetector.on_misses
    monkeypatch.setattr(
        PauseDetector, "on_misses", lambda self, _, *args: on_misses(self, [old_pause], *args)
    )
    daemon = start_daemon(Config(totem={"token": 900_000}))
    with daemon.namespace(), trio.fail_after(DEADLINE):
        for _ in range(2):  # The token may still be circulating after startup.
            async with watch_quorum(patience=DEADLINE) as watcher:
                assert (await watcher.current()).quorate


async def test_resumed_node_does_not_report_stale_quorum(start_cluster):
    """The node is paused before it is isolated, so a token is usually waiting when it resumes."""
    cluster = start_cluster(Config(nodes=(Node(1), Node(2), Node(3))))

    def others_went_on():
        status = cluster[1].status()
        return status is not None and status.members == (1, 2)

    with cluster[3].namespace():
        async with watch_quorum(patience=DEADLINE) as idle, watch_quorum(patience=DEADLINE) as new:
            assert (await idle.current()).quorate
            with cluster[3].frozen():
                await eventually_async(others_went_on)
                cluster.partition([1, 2], [3])
            results = []

            async def check(query):
                results.append((await query()).quorate)

            async with trio.open_nursery() as nursery:
                for query in (idle.current, new.current, cluster_status):
                    nursery.start_soon(check, query)
    assert not any(results)
