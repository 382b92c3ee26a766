"""Applications with planted bugs, to check that the recipe in docs/howto/fuzz-cluster-faults.md finds bugs.

Each application has one bug, which `Instance.has_bug` enables. Two applications of each kind were assigned to
`held-out` at random. Don't tune `happenings` on those, or they no longer predict how other bugs are found.
"""

from __future__ import annotations

from typing import Final

from votequorum_ipc.testing import DeviceConfig, configuration

from . import devices, elections, writers
from .scenario import Application, Observer

_DEVICE: Final = {"device": DeviceConfig()}

APPLICATIONS: Final = {
    "tuning": [
        Application(elections.half_is_enough, configuration(4), Observer.check_eventual_leader),
        Application(elections.stale_members, configuration(5), Observer.check_eventual_leader),
        Application(writers.one_shot_timer, configuration(5), Observer.check_writers),
        Application(writers.denial_is_final, configuration(3), Observer.check_writers),
        Application(devices.same_members, configuration(2, _DEVICE), Observer.check_votes),
        Application(devices.same_size, configuration(4, _DEVICE), Observer.check_votes),
    ],
    "held-out": [
        Application(elections.ring_order, configuration(3), Observer.check_eventual_leader),
        Application(elections.first_term_only, configuration(3), Observer.check_single_leader),
        Application(writers.unbounded_backoff, configuration(2), Observer.check_writers),
        Application(writers.cached_while_busy, configuration(3), Observer.check_writers),
        Application(devices.registers_once, configuration(2, _DEVICE), Observer.check_votes),
        Application(devices.suspicious_forever, configuration(3, _DEVICE), Observer.check_votes),
    ],
}
