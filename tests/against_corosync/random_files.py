"""Draw sequences of ordinary corosync.conf files, in which each file is an edit of the previous one."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from votequorum_ipc.check._configuration.qdevice_keys import startup_error
from votequorum_ipc.cluster import ConfigurationError, effective_rules
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf

from .migrations import MACHINES, File

DEVICES = ("", "", "ffsplit", "ffsplit", "lms", "lms", "lease", "lease", "lease with one vote")
DEVICES_WITH_DEFAULT_VOTES = ("lms", "lease")
OPTIONS = ("expected_votes_tracking", "allow_downscale")
OPTIONS_WITHOUT_DEVICE = ("allow_downscale", "auto_tie_breaker")


@dataclass(frozen=True)
class Settings:
    """The parts of a file that the edits change."""

    votes: dict = field(default_factory=lambda: {1: 1, 2: 1, 3: 1})
    """Maps each node id to the node's votes."""
    device: str = ""
    two_node: bool = False
    expected_votes: int | None = None
    option: str = ""
    """A quorum option that is set to 1."""
    link_mode: str = "passive"
    """Only a rolling restart changes this."""

    def __str__(self):
        parts = ["votes " + " ".join(f"{nodeid}:{votes}" for nodeid, votes in self.votes.items())]
        parts += [self.device, self.option, self.link_mode]
        if self.two_node:
            parts.append("two_node")
        if self.expected_votes is not None:
            parts.append(f"expected_votes {self.expected_votes}")
        return ", ".join(filter(None, parts))

    def file(self, previous=None):
        """Return the `File`. It also knows the votes of the nodes that only `previous` has."""
        quorum = {}
        if self.two_node:
            quorum["two_node"] = 1
        if self.expected_votes is not None:
            quorum["expected_votes"] = self.expected_votes
        if self.option:
            quorum[self.option] = 1
        all_votes = (previous or self).votes | self.votes
        return File(
            ids={nodeid: nodeid for nodeid in self.votes},
            node_options={nodeid: {"quorum_votes": votes} for nodeid, votes in all_votes.items()},
            quorum=quorum,
            totem={"link_mode": self.link_mode},
            algorithm=self.device if self.device in ("ffsplit", "lms") else "",
            has_lease=self.device.startswith("lease"),
            lease_votes=1 if self.device == "lease with one vote" else None,
        )


def draw_settings(rng, options=OPTIONS):
    """Return settings with which a cluster starts and is quorate."""
    settings = Settings()
    for _ in range(8):
        settings = draw_edit(rng, settings, options)
    return settings


def draw_edit(rng, old, options=OPTIONS):
    """Return other settings with which a cluster starts and is quorate."""
    while True:
        new = _edit(rng, old, options)
        if new != old and _starts(new):
            return new


def _edit(rng, old, options):
    new = old
    if rng.random() < 0.6:
        new = replace(new, votes={nodeid: old.votes.get(nodeid, 1) for nodeid in _draw_nodes(rng, old)})
    if rng.random() < 0.25:
        new = replace(new, votes={nodeid: rng.choice([1, 1, 2, 2, 3]) for nodeid in new.votes})
    if rng.random() < 0.3:
        new = replace(new, device=rng.choice(DEVICES))
        if rng.random() < 0.7 or new.device in DEVICES_WITH_DEFAULT_VOTES:
            new = replace(new, votes=dict.fromkeys(new.votes, 1))
    if rng.random() < 0.25:
        new = replace(new, option=rng.choice(["", "", "", *options]))
        if new.option in OPTIONS_WITHOUT_DEVICE:
            new = replace(new, device="")
    if rng.random() < 0.1:
        new = replace(new, link_mode="active" if old.link_mode == "passive" else "passive")
    two_node = len(new.votes) == 2 and not new.device and rng.random() < 0.7
    new = replace(new, two_node=two_node, expected_votes=None)
    if rng.random() < 0.25:
        new = replace(new, expected_votes=_draw_expected_votes(rng, new))
    return new


def _draw_nodes(rng, old):
    """Add or remove nodes, and sometimes replace one."""
    count = rng.choice([1, 1, 2, 2, 2, 3, 3, 3, 4, 5])
    used = rng.sample(list(old.votes), len(old.votes))
    unused = [nodeid for nodeid in MACHINES if nodeid not in old.votes]
    if rng.random() < 0.2:
        unused.append(used.pop())
    return sorted((used + unused)[:count])


def _draw_expected_votes(rng, settings):
    """Return a value that is too low, correct, or too high."""
    node_votes = sum(settings.votes.values())
    values = [node_votes - 1, node_votes]
    # two_node waits for all expected votes.
    if node_votes > 1 and not settings.two_node and settings.option != "wait_for_all":
        values.append(node_votes + 1)
    return max(1, rng.choice(values))


def _starts(settings):
    try:
        config = parse_corosync_conf(settings.file().render("/state")).cluster
        effective_rules(config)
    except ConfigurationError:
        return False
    return startup_error(config) is None
