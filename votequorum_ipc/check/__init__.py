"""A model checker that finds out which failures a votequorum configuration survives.

Example::

    from votequorum_ipc.check import check
    from votequorum_ipc.cluster import ClusterConfig

    report = check(ClusterConfig.of(2, two_node=True))
    for verdict in report.verdicts:
        print(verdict.name, verdict.outcome, verdict.text)

Start reading at `checker`, which combines three sources of results into a `Report`: `proofs` (vote counting),
`failures` (simultaneous failures) and `search` (state space exploration). The search uses `successors` to
enumerate events, `states` for symmetry reduction and `partitions` to query the model. `scenario` replays
counterexamples. The quorum rules themselves are only implemented in `votequorum_ipc.cluster`.

See docs/checking.md for what is and is not checked.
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
