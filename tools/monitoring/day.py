"""Simulates a day in the life of a three-node cluster, and generates the metrics for that day.

We advance virtual time in steps of two minutes. At each step, we run the exporter's collector for every node
and timestamp the samples. promtool then converts the samples to Prometheus storage blocks.
"""

from __future__ import annotations

import collections
import contextlib
import datetime
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from typing import Final

from votequorum_ipc import CsError, RingId
from votequorum_ipc.cli.exporter.collector import CorosyncCollector
from votequorum_ipc.cli.exporter.metrics import METRICS
from votequorum_ipc.node.overview import Observer, Overview
from votequorum_ipc.testing import (
    ClusterConfig,
    DeviceConfig,
    NodeConfig,
    SimulatedCluster,
    simulated_cluster,
)

BEGIN: Final = int(datetime.datetime(2026, 11, 20, tzinfo=datetime.UTC).timestamp())
STEP: Final = 120
STEPS: Final = 24 * 3600 // STEP
NAMES: Final = {1: "alpha", 2: "beta", 3: "gamma"}

_CONFIG: Final = ClusterConfig(
    nodes=tuple(
        NodeConfig(node, 1, name, (f"192.0.2.{node}", f"198.51.100.{node}")) for node, name in NAMES.items()
    ),
    # We only poll once per step, so use huge timeouts to keep the device alive.
    device=DeviceConfig(votes=2, timeout=10**9, sync_timeout=10**9),
)

Lines = dict[str, list[str]]
"""Maps the name of each metric family to its output lines."""


class Day:
    """The events of the day, and their times."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self._votes = True
        link = partial(cluster.link, 1, 2, 1)
        # One change per step, because the alert needs three failures in 15 minutes.
        flapping = {3.25 + number / 30: partial(link, connected=bool(number % 2)) for number in range(14)}
        self.events: dict[float, Callable[[], None]] = {
            **flapping,
            6.0: partial(cluster.kill, 3),
            6.8: partial(cluster.up, 3),
            9.5: partial(cluster.link, 1, 3, 0, latency=0.020, loss=0.3),
            12.0: partial(cluster.link, 1, 3, 0, latency=0.0002, loss=0.0),
            14.0: partial(setattr, self, "_votes", False),
            15.5: partial(setattr, self, "_votes", True),
            17.5: partial(cluster.partition, {1}),
            18.2: cluster.heal,
            20.5: partial(cluster.kill, 1),
            21.2: partial(cluster.up, 1),
        }

    async def pass_until(self, hour: float) -> None:
        """Advance the clock to `hour`, applying each scheduled event along the way."""
        for due in sorted(due for due in self.events if due <= hour):
            self._advance(due)
            self.events.pop(due)()
            await self._vote()
        self._advance(hour)

    def _advance(self, hour: float) -> None:
        self._cluster.advance(max(hour * 3600 - self._cluster.model.now, 0))

    async def _vote(self) -> None:
        """Poll the device on each running node. The device withholds its vote from an isolated node."""
        for nodeid in [*self._cluster.model.nodes]:
            with contextlib.suppress(CsError):
                async with await self._cluster.connect(nodeid) as device:
                    with contextlib.suppress(CsError):
                        await device.qdevice_register("witness")
                    node = self._cluster.model.nodes[nodeid]
                    vote = self._votes and len(node.members) > 1
                    await device.qdevice_poll("witness", int(vote), RingId(*node.ring_id))


async def sample_metrics() -> str:
    """Return the day's samples in OpenMetrics format, with the labels that Prometheus would add."""
    families: Lines = collections.defaultdict(list)
    async with simulated_cluster(config=_CONFIG) as cluster, _observers(cluster) as observers:
        day = Day(cluster)
        day.events[0.0] = lambda: None
        for step in range(STEPS):
            await day.pass_until(step * STEP / 3600)
            for name, (observer, collector) in observers.items():
                overview = await observer.read()
                for family, line in _lines(name, overview, collector, BEGIN + step * STEP):
                    families[family].append(line)
    kinds = {metric.name.removesuffix("_total"): metric.kind for metric in METRICS}
    text = [f"# TYPE {family} {kinds[family]}\n{''.join(lines)}" for family, lines in families.items()]
    return "".join(text) + "# EOF\n"


@contextlib.asynccontextmanager
async def _observers(
    cluster: SimulatedCluster,
) -> AsyncIterator[dict[str, tuple[Observer, CorosyncCollector]]]:
    async with contextlib.AsyncExitStack() as stack:
        found = {}
        for node, name in NAMES.items():
            # The timeout is long, so that a busy machine leaves no gaps in the samples.
            observer = await stack.enter_async_context(Observer(cluster.address(node), seconds=60))
            found[name] = observer, CorosyncCollector(lambda: _LATEST[0])
        yield found


_LATEST: Final[list[Overview]] = []
"""The most recently read overview, which the collectors export."""


def _lines(
    name: str, overview: Overview, collector: CorosyncCollector, time: int
) -> Iterator[tuple[str, str]]:
    _LATEST[:] = [overview]
    for family in collector.collect():
        for sample in family.samples:
            labels = {**sample.labels, "job": "demo", "instance": name}
            inside = ",".join(f'{key}="{value}"' for key, value in labels.items())
            value = sample.value
            if sample.name == "ha_cluster_corosync_asked_timestamp_seconds":
                value = time  # The collector reads the real clock.
            yield family.name, f"{sample.name}{{{inside}}} {float(value)} {time}\n"
