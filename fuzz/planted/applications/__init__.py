"""Applications with planted bugs, to check that the recipe in docs/testing/fuzz-cluster-faults.md finds bugs.

Each application has one bug, which `Instance.has_bug` enables. Two applications of each kind were assigned to
`held-out` at random. Don't tune `happenings` on those, or they no longer predict how other bugs are found.
"""

from __future__ import annotations

from typing import Final

from votequorum_ipc.testing import DeviceConfig, configuration

from . import devices, elections, writers
from .scenario import (
    Application,
    devices_prefer_node_1,
    lowest_node_leads,
    quorate_nodes_write,
    single_leader,
    writers_have_quorum,
)

_DEVICE: Final = {"device": DeviceConfig()}

APPLICATIONS: Final = {
    "tuning": [
        Application(elections.half_is_enough, configuration(4), lowest_node_leads),
        Application(elections.stale_members, configuration(5), lowest_node_leads),
        Application(writers.one_shot_timer, configuration(5), quorate_nodes_write, writers_have_quorum),
        Application(writers.denial_is_final, configuration(3), quorate_nodes_write, writers_have_quorum),
        Application(devices.same_members, configuration(2, _DEVICE), devices_prefer_node_1),
        Application(devices.same_size, configuration(4, _DEVICE), devices_prefer_node_1),
    ],
    "held-out": [
        Application(elections.ring_order, configuration(3), lowest_node_leads),
        Application(elections.first_term_only, configuration(3), lowest_node_leads, single_leader),
        Application(writers.unbounded_backoff, configuration(2), quorate_nodes_write, writers_have_quorum),
        Application(writers.cached_while_busy, configuration(3), quorate_nodes_write, writers_have_quorum),
        Application(devices.registers_once, configuration(2, _DEVICE), devices_prefer_node_1),
        Application(devices.suspicious_forever, configuration(3, _DEVICE), devices_prefer_node_1),
    ],
}
