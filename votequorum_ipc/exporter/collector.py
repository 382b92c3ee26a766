"""The collector that `prometheus_client` calls at each scrape."""

from __future__ import annotations

import collections
from collections.abc import Callable, Iterable

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.registry import Collector

from .._util.printing import printable
from ..node.overview import Overview
from .metrics import METRICS, Labels, samples

Family = CounterMetricFamily | GaugeMetricFamily
_FAMILIES = {"counter": CounterMetricFamily, "gauge": GaugeMetricFamily}


class CorosyncCollector(Collector):
    def __init__(self, latest: Callable[[], Overview], *, ring_id: bool = False) -> None:
        """`latest` returns the overview to show. With `ring_id`, the metric `rings` has that label, which
        gives it new series at each membership."""
        self._latest = latest
        self._errors: collections.Counter[str] = collections.Counter()
        self._ring_id = ring_id

    def collect(self) -> Iterable[Family]:
        overview = self._latest()
        self._errors.update(overview.unanswered)
        families = {
            metric.short: _FAMILIES[metric.kind](
                metric.name, metric.meaning, labels=self._kept(metric.short, metric.labels)
            )
            for metric in METRICS
        }
        for name, labels, value in samples(overview, self._errors):
            families[name].add_metric([*map(printable, self._kept(name, labels))], value)
        return [family for family in families.values() if family.samples]

    def _kept(self, name: str, labels: Labels) -> Labels:
        """Return labels, or their values, without the ring id unless it was asked for."""
        return labels[1:] if name == "corosync_rings" and not self._ring_id else labels
