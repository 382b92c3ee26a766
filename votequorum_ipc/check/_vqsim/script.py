"""Translate a scenario into commands for `corosync-vqsim`.

vqsim identifies partitions by number. Nodes that crash simultaneously are first moved to a separate
partition, so that the remaining nodes see them all leave in a single membership change. vqsim's quorum device
stops polling when its node joins a new ring, so we turn the device off and on again after every step.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import product
from typing import Final

from ...cluster import ClusterConfig
from ..events import CancelWaitForAll, ExpectedVotes, Window
from ..partitions import Side
from ..scenario import Story, StoryStep

# vqsim's timers run in real time, so we use short timeouts. They must still be long enough that they don't
# expire in the middle of a step.
_WINDOW_MS: Final = 600
_DEVICE_TIMEOUT_MS: Final = 300
_DEVICE_SYNC_TIMEOUT_MS: Final = 400

_TIMER_DELAY: Final = 1.05
"""A delay, in seconds, that is long enough for any of the timeouts above to expire, with a safety margin."""

_WAIT_FOR_WINDOW: Final = "# wait for the last_man_standing window to expire"


def with_short_timeouts(config: ClusterConfig) -> ClusterConfig:
    """Return the configuration with timeouts that are suitable for vqsim."""
    device = config.device
    if device is not None:
        device = replace(device, timeout=_DEVICE_TIMEOUT_MS, sync_timeout=_DEVICE_SYNC_TIMEOUT_MS)
    return replace(config, last_man_standing_window=_WINDOW_MS, device=device)


def delay_after(command: str) -> float:
    """Return the number of seconds to wait for vqsim's timers after sending a command."""
    if command.startswith(("qdevice", _WAIT_FOR_WINDOW)):
        return _TIMER_DELAY
    return 0.0


def needs_operator(step: StoryStep) -> bool:
    """Return whether the step is an operator's action, for which vqsim has no command."""
    return isinstance(step.event, (CancelWaitForAll, ExpectedVotes))


def script(story: Story) -> list[tuple[StoryStep, list[str]]]:
    """Return each step with its vqsim commands. Lines that start with "#" are comments."""
    translator = _Translator()
    return [(step, list(translator.translate(step))) for step in story]


class _Translator:
    """Tracks vqsim's partitions and quorum devices across the steps of a scenario."""

    def __init__(self) -> None:
        self._partition_of: dict[int, int] = {}
        self._voted_for: set[int] = set()

    def translate(self, step: StoryStep) -> Iterator[str]:
        if isinstance(step.event, Window):
            yield _WAIT_FOR_WINDOW
        if needs_operator(step):
            yield "# left out: corosync-vqsim has no command for this step, so its result can differ"
        yield from self._stop_nodes(self._running(step.down))
        yield from self._regroup(step.sides)
        yield from self._set_votes(step.voted_for)

    def _running(self, nodeids: tuple[int, ...]) -> list[int]:
        return [nodeid for nodeid in nodeids if nodeid in self._partition_of]

    def _stop_nodes(self, nodeids: list[int]) -> Iterator[str]:
        if 1 < len(nodeids) < len(self._partition_of):
            yield self._move(nodeids, self._unused_partition())
        for nodeid in nodeids:
            del self._partition_of[nodeid]
            self._voted_for.discard(nodeid)
            yield f"down {nodeid}"

    def _regroup(self, sides: tuple[Side, ...]) -> Iterator[str]:
        """Move and start nodes so that vqsim's partitions match `sides`."""
        running = [self._running(side.members) for side in sides]
        targets = self._choose_partitions(running)
        for side, nodeids, target in zip(sides, running, targets, strict=True):
            if misplaced := self._misplaced(nodeids, target):
                yield self._move(misplaced, target)
            for nodeid in side.members:
                if nodeid not in self._partition_of:
                    self._partition_of[nodeid] = target
                    yield f"up {target}:{nodeid}"

    def _choose_partitions(self, groups: list[list[int]]) -> tuple[int, ...]:
        """Assign a distinct partition number to each group of running nodes.

        vqsim forms new rings after every command, so we pick the numbering that requires the fewest commands.
        """
        unused = self._unused_partition()
        options = []
        for index, nodeids in enumerate(groups):
            if nodeids:
                current = {self._partition_of[nodeid] for nodeid in nodeids}
                options.append([*current, unused + index])
            else:
                options.append([unused])

        def count_moves(targets: tuple[int, ...]) -> int:
            pairs = zip(groups, targets, strict=True)
            return sum(1 for nodeids, target in pairs if self._misplaced(nodeids, target))

        assignments = [targets for targets in product(*options) if len(set(targets)) == len(targets)]
        return min(assignments, key=count_moves)

    def _misplaced(self, nodeids: list[int], target: int) -> list[int]:
        return [nodeid for nodeid in nodeids if self._partition_of[nodeid] != target]

    def _set_votes(self, voted_for: frozenset[int]) -> Iterator[str]:
        for nodeid in sorted(self._voted_for):
            yield f"qdevice off {nodeid}"
        for nodeid in sorted(voted_for):
            yield f"qdevice on {nodeid}"
        self._voted_for = set(voted_for)

    def _move(self, nodeids: list[int], partition: int) -> str:
        for nodeid in nodeids:
            self._partition_of[nodeid] = partition
        return f"split {partition}:{','.join(map(str, nodeids))}"

    def _unused_partition(self) -> int:
        """Return the highest partition number in use, plus one. vqsim supports 16 partitions."""
        return max(self._partition_of.values(), default=-1) + 1
