"""A model checker that finds out which failures a votequorum configuration survives.

Example::

    from votequorum_ipc.check import check
    from votequorum_ipc.cluster import ClusterConfig

    report = check(ClusterConfig.of(2, two_node=True))
    for verdict in report.verdicts:
        print(verdict.name, verdict.outcome, verdict.text)

If you want to read the code, start with `checker`, which builds the result that `report` defines.

- `failures` analyzes simultaneous failures, and `_verdicts/` has the other methods that need no search.
- `search` checks the `properties` in each state. It uses `successors` to enumerate `events`, `partitions`
  to query the model, and `_symmetry/` to skip equivalent states.
- `scenario` replays counterexamples in the model, and `_vqsim/` in corosync's own code.
- `_configuration/` interprets the settings, and `devices` models the quorum devices.
- `_advice/` helps with choosing a configuration, and `_migration/` plans the change to it.
- `report_json` and `_rendering/` present a report.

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
