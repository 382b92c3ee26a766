"""Compares the metrics with their thresholds, and produces the plugin's state and output."""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from ...errors import Access, CsError, InvalidParam, Security, TryAgain
from ...node._formatting.json_values import error_json
from ...node.explain import (
    KNOWN_LEASE_CONFLICT,
    LEASE_CONFLICT,
    conflicts_with_lease,
    connectivity_remarks,
    corosync_qdevice_remark,
    is_failure,
    may_depend_on_lease,
    unread,
    why_not_quorate,
)
from ...node.overview import Overview
from ...types import ClusterStatus
from .figures import UNITS, Figure, figures_of
from .ranges import allows

Ranges = Mapping[str, str]
"""Threshold ranges by metric name. An empty range means no threshold."""


class HealthState(enum.IntEnum):
    """The states that a Nagios plugin can report. Each value is the corresponding exit status."""

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


_BY_SEVERITY: Final = (HealthState.OK, HealthState.UNKNOWN, HealthState.WARNING, HealthState.CRITICAL)

_ERRORS_WHILE_RUNNING: Final = (Access, Security, InvalidParam, TryAgain)
"""Errors that can occur even though corosync is running.

For example, the user may lack permission, the address may be invalid, or a membership change may be in
progress.
"""

_COVERED_BY_QUORUM_LOSS: Final = frozenset({"margin", "missing", "device_votes"})
"""If quorum is lost, we don't report these metrics separately, because the headline already covers them."""

_LEASE_HINT: Final = (
    "if the device uses a lease, losing its holder interrupts quorum (see 'votequorum-ipc qdevice status')"
)


@dataclass(frozen=True, slots=True)
class Health:
    """The result of a health check."""

    state: HealthState
    sentences: Sequence[str]
    figures: Mapping[str, float | None] = field(default_factory=dict)
    warning: Ranges = field(default_factory=dict)
    critical: Ranges = field(default_factory=dict)
    error: CsError | None = None

    def line(self) -> str:
        """Return the plugin output: the state, the messages and the performance data."""
        # "|" marks the start of the performance data, so it must not appear in the text.
        text = f"QUORUM {self.state.name} - {'; '.join(self.sentences)}".replace("|", "/")
        perfdata = []
        for name, value in self.figures.items():
            if value is not None:
                thresholds = f"{self.warning.get(name, '')};{self.critical.get(name, '')}"
                perfdata.append(f"{name}={value:g}{UNITS.get(name, '')};{thresholds};0")
        if not perfdata:
            return text
        return f"{text} | {' '.join(perfdata)}"

    def as_json(self) -> dict[str, Any]:
        return {
            "state": self.state.name,
            "sentences": self.sentences,
            "figures": self.figures,
            "warning": _without_empty(self.warning),
            "critical": _without_empty(self.critical),
            "error": self.error and error_json(self.error),
        }


def _without_empty(ranges: Ranges) -> Ranges:
    return {name: text for name, text in ranges.items() if text}


def judged(
    overview: Overview,
    warning: Ranges,
    critical: Ranges,
    down: HealthState = HealthState.UNKNOWN,
    off: Collection[str] = (),
) -> Health:
    """Evaluate the health of a cluster. The most severe problem determines the state.

    Args:
        overview: The state of the cluster, or the error that we got when we tried to read it.
        warning: The WARNING thresholds.
        critical: The CRITICAL thresholds.
        down: The state to report if corosync is not running or not responding.
        off: Ids or names of nodes that are intentionally powered off.
    """
    status = overview.status
    if status is None:
        return _without_status(overview, warning, critical, down)

    if status.quorate:
        worst = HealthState.OK
        headline = _summary(status)
    else:
        worst = HealthState.CRITICAL
        headline = f"no quorum: {why_not_quorate(status)}"
    sentences = [headline]
    values = {}
    figures = list(figures_of(overview, status, off))
    for figure in figures:
        values[figure.name] = figure.value
        state = _figure_state(figure.value, warning.get(figure.name, ""), critical.get(figure.name, ""))
        worst = max(worst, state, key=_BY_SEVERITY.index)
        if state is HealthState.UNKNOWN and figure.why_unknown:
            sentences.append(f"{figure.name} is unknown: {figure.why_unknown}")
        elif state is HealthState.UNKNOWN:
            sentences.append(f"{figure.name} is unknown")
        elif state is not HealthState.OK and (status.quorate or not _is_covered(figure, status)):
            sentences.append(figure.problem or f"{figure.name} is {figure.value}")
    sentences += _device_remarks(overview, status, worst)

    # Without the statistics, a lost token would go unnoticed.
    if worst is HealthState.OK and is_failure(overview.errors.get("stats")):
        worst = HealthState.UNKNOWN
    # A warning must not hide an unknown value that might be critical. Some values are absent without any
    # fault in reading them, such as the latency while all peers are down.
    failed_reads = unread(overview.errors)
    may_be_critical = any(
        figure.value is None and critical.get(figure.name) and (failed_reads or figure.why_unknown)
        for figure in figures
    )
    if worst is HealthState.WARNING and may_be_critical:
        worst = HealthState.UNKNOWN
    sentences += failed_reads
    return Health(worst, sentences, values, warning, critical)


def _without_status(overview: Overview, warning: Ranges, critical: Ranges, down: HealthState) -> Health:
    error = overview.errors["quorum"]
    state = down
    if isinstance(error, _ERRORS_WHILE_RUNNING):
        state = HealthState.UNKNOWN
    sentences = [str(error)]
    if overview.reported and overview.reported.being_decided:
        sentences += connectivity_remarks(overview.reported, overview.links or ())
    return Health(state, sentences, {}, warning, critical, error)


def _is_covered(figure: Figure, status: ClusterStatus) -> bool:
    """Return whether the reason for the loss of quorum already covers `figure.problem`."""
    if figure.name == "configuration":
        # Of the configuration warnings, the reason includes only a changed node id.
        reason_names_new_id = status.info is not None and bool(status.next_node_id)
        return reason_names_new_id and figure.value == 1
    return figure.name in _COVERED_BY_QUORUM_LOSS


def _summary(status: ClusterStatus) -> str:
    if status.info:
        summary = f"quorate with {status.info.total_votes} of {status.info.node_expected_votes} votes"
    else:
        summary = "quorate, but the vote count is unknown"
    margin = status.margin
    if margin is None or len(status.nodes) <= 1:
        return summary
    # If the margin is zero, we report it separately as a problem, so don't repeat it in the summary.
    is_zero = not margin.nodes or margin.device is False
    if is_zero and not margin.standby:
        return summary
    summary += f", {margin.text(status.names)}"
    if may_depend_on_lease(status) and not margin.standby and not conflicts_with_lease(status):
        summary += f"; {_LEASE_HINT}"
    return summary


def _device_remarks(overview: Overview, status: ClusterStatus, state: HealthState) -> Iterator[str]:
    if state is not HealthState.OK and (remark := corosync_qdevice_remark(status)):
        yield remark
    # This doesn't change the state, because an unknown device may keep voting, and so survive the failure.
    if conflicts_with_lease(status) and KNOWN_LEASE_CONFLICT not in overview.setting_warnings.values():
        yield LEASE_CONFLICT


def _figure_state(value: float | None, warning: str, critical: str) -> HealthState:
    if not warning and not critical:
        return HealthState.OK
    if value is None:
        return HealthState.UNKNOWN
    if critical and not allows(critical, value):
        return HealthState.CRITICAL
    if warning and not allows(warning, value):
        return HealthState.WARNING
    return HealthState.OK
