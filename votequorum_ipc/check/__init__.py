"""A model checker that finds out which failures a votequorum configuration survives.

Example::

    from votequorum_ipc.check import check
    from votequorum_ipc.cluster import ClusterConfig

    report = check(ClusterConfig.of(2, two_node=True))
    for verdict in report.verdicts:
        print(verdict.name, verdict.outcome, verdict.text)

If you want to read the code, start with the `checker` module. It builds a `Report` from the results of three
other modules: `proofs` counts votes, `failures` analyzes simultaneous failures, and `search` explores the
state space. The search uses `successors` to enumerate events, `states` for symmetry reduction and
`partitions` to query the model. `scenario` replays counterexamples.

This package doesn't implement any quorum rules itself. It gets them from the model of votequorum in
`votequorum_ipc.cluster`.

See docs/operations/checking.md for what is and is not checked.
"""

from .checker import check
from .devices import DeviceKind
from .failures import Failure
from .partitions import Side
from .properties import BUILT_IN, Property, Situation
from .report import Effort, Reachability, Report, Verdict
from .scenario import SearchDisagreesError, Story, StoryStep, replay
from .search import Bounds, Progress, Stopped

__all__ = [
    "BUILT_IN",
    "Bounds",
    "DeviceKind",
    "Effort",
    "Failure",
    "Progress",
    "Property",
    "Reachability",
    "Report",
    "SearchDisagreesError",
    "Side",
    "Situation",
    "Stopped",
    "Story",
    "StoryStep",
    "Verdict",
    "check",
    "replay",
]
