"""The collector that `prometheus_client` calls on each scrape."""

from __future__ import annotations

import collections
from collections.abc import Callable, Iterable

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.registry import Collector

from ..._util.printing import printable
from ...node.overview import Overview
from .metrics import METRICS, Labels, samples

Family = CounterMetricFamily | GaugeMetricFamily
_FAMILY_TYPES = {"counter": CounterMetricFamily, "gauge": GaugeMetricFamily}


class CorosyncCollector(Collector):
    """Converts an `Overview` to metric families.

    Args:
        latest: A function that returns the overview to export.
        ring_id: Add the `ring_id` label to the `rings` metric. This creates new time series on every
            membership change.
    """

    def __init__(self, latest: Callable[[], Overview], *, ring_id: bool = False) -> None:
        self._latest = latest
        self._errors: collections.Counter[str] = collections.Counter()
        self._ring_id = ring_id

    def describe(self) -> Iterable[Family]:
        """Tell the registry the names of the metrics, which it needs for a scrape with `?name[]=`."""
        return self._empty_families().values()

    def collect(self) -> Iterable[Family]:
        """Return the metric families that have at least one sample."""
        overview = self._latest()
        self._errors.update(overview.unanswered)

        families = self._empty_families()
        for name, labels, value in samples(overview, self._errors):
            label_values = [printable(label) for label in self._filter_labels(name, labels)]
            families[name].add_metric(label_values, value)
        return [family for family in families.values() if family.samples]

    def _empty_families(self) -> dict[str, Family]:
        families = {}
        for metric in METRICS:
            family_type = _FAMILY_TYPES[metric.kind]
            label_names = self._filter_labels(metric.short_name, metric.labels)
            families[metric.short_name] = family_type(metric.name, metric.help, labels=label_names)
        return families

    def _filter_labels(self, metric: str, labels: Labels) -> Labels:
        """Drop the ring id label, unless `ring_id` is enabled.

        `labels` can hold either the label names or the label values.
        """
        if metric == "corosync_rings" and not self._ring_id:
            return labels[1:]
        return labels
