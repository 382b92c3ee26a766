"""Everything about one configuration: `check` answers the questions, and `Report` has the answers.

Strategy: some answers follow from votes alone (`reasoning`) or from single failures (`failures`). One search
looks for everything else. If it does not end in time, the verdict says for how many faults it is valid. Every
story is replayed in the model before it is reported.
"""

from __future__ import annotations

import enum
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from ..cluster import ClusterConfig, ConfigurationError, Rules, effective_rules
from ..cluster.config import PROVIDER
from .devices import DeviceKind
from .failures import MOST_ORDERED, Failure, Failures
from .known import known_stories
from .properties import BUILT_IN, SPLIT_BRAIN, Property
from .reasoning import ruled_out
from .search import Bounds, Progress, Search, Stopped
from .story import Story, depends_on_who_speaks_first, replay, story_of
from .successors import SMALL, Reach, Successors
from .whole import Whole
from .words import and_others, ids_in_words, pluralize, rules_in_words, switched_off


class Reachability(enum.StrEnum):
    """What the search says about whether something can happen."""

    CANNOT_HAPPEN = "cannot happen"
    HAPPENS = "happens"
    NOT_WITHIN = "not found"
    UNSETTLED = "not settled"


@dataclass(frozen=True)
class Remedy:
    """A change in words, and what is still bad with it."""

    text: str
    still_bad: tuple[str, ...]

    def __str__(self) -> str:
        return self.text + (f" (still: {', '.join(self.still_bad)})" if self.still_bad else "")


@dataclass(frozen=True)
class Verdict:
    """The result for one property.

    The first of the `stories` shows how it happens, the others are for comparison. If nothing was found,
    `not_looked_at` lists what the search left out; it is empty for CANNOT_HAPPEN.
    """

    name: str
    meaning: str
    outcome: Reachability
    text: str
    is_bad: bool
    stories: tuple[Story, ...] = ()
    not_looked_at: tuple[str, ...] = ()
    remedies: tuple[Remedy, ...] = ()
    """Changes that prevent it, each checked. `check` itself looks for none."""

    @property
    def answer(self) -> str:
        """The outcome in a word or two, or yes and no for a property that is no fault."""
        answers = {Reachability.CANNOT_HAPPEN: "no", Reachability.HAPPENS: "yes"}
        return str(self.outcome) if self.is_bad else answers.get(self.outcome, str(self.outcome))


@dataclass(frozen=True)
class Effort:
    """What the search examined. It is complete for up to `faults` faults; None means any number."""

    states: int
    changes: int
    seconds: float
    stopped: Stopped
    faults: int | None
    reach: Reach
    windows_in_order: bool
    symmetry: bool

    def __str__(self) -> str:
        if not self.states:
            return "no search was needed"
        within = "" if self.faults is None else f" (faults: up to {self.faults})"
        windows = "" if self.windows_in_order else "; windows that run pass together"
        return (
            f"{self.stopped}{within}: {self.states} states, {self.changes} changes, {self.seconds:.1f} s; "
            f"looked at: {self.reach}{windows}"
        )


@dataclass(frozen=True)
class Report:
    """The result of a check."""

    config: ClusterConfig
    rules: Rules
    device: DeviceKind | None
    in_words: tuple[str, ...]
    ignored: tuple[str, ...]
    failures: tuple[Failure, ...]
    fatal_sets: tuple[Failure, ...]
    cold_start: tuple[tuple[int, ...], ...]
    verdicts: tuple[Verdict, ...]
    effort: Effort
    bounded: bool = False
    """Whether the caller set a limit on faults."""

    @property
    def summary(self) -> str:
        """The result in one line."""
        if not self.verdicts_on(ONE_FAILURE):
            parts = ["a single node"]
        elif self.verdicts_on(ONE_FAILURE, Reachability.HAPPENS):
            parts = ["does not survive every single failure"]
        else:
            parts = ["survives any one failure"]
        bad = [one for one in self.bad if one.name != ONE_FAILURE]
        parts += [_POSSIBLE.get(one.name, f"{one.name} possible") for one in bad]
        if self.verdicts_on(SPLIT_BRAIN.name, Reachability.CANNOT_HAPPEN):
            parts.append("split brain cannot happen")
        if not self.bad and (left_open := [one for one in self.verdicts if self._is_left_open(one)]):
            parts.append(f"not settled: {', '.join(one.name for one in left_open)}")
        return "; ".join(parts) + (": see below" if self.bad else "")

    def verdicts_on(self, name: str, outcome: Reachability | None = None) -> list[Verdict]:
        """Return the verdicts on a property: all, or those with this outcome."""
        return [one for one in self.verdicts if one.name == name and outcome in (None, one.outcome)]

    def _is_left_open(self, one: Verdict) -> bool:
        is_open = one.outcome is Reachability.UNSETTLED
        return one.is_bad and (is_open or (one.outcome is Reachability.NOT_WITHIN and not self.bounded))

    @property
    def bad(self) -> tuple[Verdict, ...]:
        """The verdicts on bad things that can happen."""
        return tuple(one for one in self.verdicts if one.is_bad and one.outcome is Reachability.HAPPENS)

    @property
    def exit_code(self) -> int:
        """0: nothing bad can happen. 2: something bad can. 3: not settled within the bounds.

        If the caller set a limit on faults, 0 means that nothing was found within it.
        """
        return self.exit_code_accepting(())

    def exit_code_accepting(self, names: Collection[str]) -> int:
        """Return the exit code if the properties with these names are ignored."""
        if any(one.name not in names for one in self.bad):
            return 2
        return 3 if any(self._is_left_open(one) and one.name not in names for one in self.verdicts) else 0


ONE_FAILURE: Final = "one failure ends it"
COLD_START: Final = "cold start"
MEMORY: Final = "memory"

_MOST_REMEMBERED: Final = 16
"""The most nodes of a cluster for which failures are tried in several orders."""

_KNOWN_FAULTS: Final = 2
"""How many faults the known stories need."""

_POSSIBLE: Final = {
    "stuck": "can stay without quorum with all nodes up",
    "flapping": "a majority can lose quorum",
    COLD_START: "cannot start after a power cut",
}

NAMES: Final = (*(one.name for one in BUILT_IN), ONE_FAILURE, COLD_START, MEMORY)
"""The properties that every report has a verdict on. The caller can add others."""


def check(
    config: ClusterConfig,
    *,
    device: DeviceKind | None = None,
    bounds: Bounds | None = None,
    properties: Iterable[Property] = (),
    operator: bool = False,
    processes: int = 1,
    progress: Callable[[Progress], None] | None = None,
    absent: Collection[int] = (),
) -> Report:
    """Check a configuration. Raises `ConfigurationError` as `rules_to_check` does.

    `device` is how a quorum device votes, where one is configured; `exclusive` if nothing is said.
    `properties` are looked for besides the built-in ones. `operator` lets an operator set expected votes and
    cancel wait_for_all at any time. `processes` has no effect here. `absent` are nodes on which corosync
    never starts. `KeyboardInterrupt` ends the search: the report has what is known so far.
    """
    began, within = time.monotonic(), bounds or Bounds()
    rules = rules_to_check(config)
    whole = Whole(config, device, absent)
    wanted = (*BUILT_IN, *properties)
    if taken := {one.name for one in wanted[len(BUILT_IN) :]}.intersection(NAMES):
        raise ValueError(f"{taken.pop()!r} is the name of a built-in property: give yours another")
    failures = Failures(whole)
    fatal, cut_off, cold = failures.fatal_sets(), failures.cut_off(), tuple(failures.cold_start())
    settled: dict[str, tuple[Reachability, str, *tuple[Story, ...]]] = {
        name: (Reachability.CANNOT_HAPPEN, reason)
        for name, reason in ({} if operator else ruled_out(whole)).items()
    }
    has_faults = within.faults is None or within.faults >= _KNOWN_FAULTS
    if len(config.nodes) > SMALL and not operator and has_faults:
        left = [one for one in BUILT_IN if one.name not in settled]
        for name, known in known_stories(whole, left, within.seconds).items():
            settled[name] = Reachability.HAPPENS, *known
    if within.seconds is not None:
        within = replace(within, seconds=max(0.0, within.seconds - time.monotonic() + began))
    left = [one for one in wanted if one.name not in settled]
    search = Search(Successors(whole, operator=operator), left, within, progress).run()
    verdicts = [
        _verdict(one, *settled[one.name]) if one.name in settled else _searched(one, search) for one in wanted
    ]
    if len(config.nodes) > 1:
        verdicts.append(_one_failure([one for one in (*fatal, *cut_off) if one.is_fatal and one.size == 1]))
    verdicts += [_cold_start(config, cold, failures), _memory(whole, failures)]
    return Report(
        config=config,
        rules=rules,
        device=None if whole.device is None else whole.device.kind,
        in_words=tuple(rules_in_words(config)),
        ignored=tuple(switched_off(config)),
        failures=(*failures.up_to_two(), *cut_off),
        fatal_sets=tuple(fatal),
        cold_start=cold,
        verdicts=tuple(verdicts),
        effort=Effort(
            states=search.seen,
            changes=search.changes,
            seconds=search.seconds,
            stopped=search.stopped,
            faults=search.settled_faults,
            reach=search.successors.reach,
            windows_in_order=search.successors.windows_in_order,
            symmetry=not search.successors.symmetry.is_trivial,
        ),
        bounded=within.faults is not None,
    )


def rules_to_check(config: ClusterConfig) -> Rules:
    """Return the rules in force. Raises `ConfigurationError` if votequorum is missing or would not start."""
    if not config.provider:
        raise ConfigurationError("there is no votequorum", remedy=f"set quorum.provider: {PROVIDER}")
    return effective_rules(config)


def _verdict(
    one: Property, outcome: Reachability, text: str, *stories: Story, left_out: tuple[str, ...] = ()
) -> Verdict:
    return Verdict(one.name, one.meaning, outcome, text, one.is_bad, stories, left_out)


def _searched(one: Property, search: Search) -> Verdict:
    """Return a search's verdict on a property."""
    if found := search.found.get(one.name):
        config = search.successors.whole.config
        story = story_of(config, search.story(found))
        list(replay(config, story))
        chance = "; it depends on which member of a new ring speaks first"
        detail = found.detail + chance * depends_on_who_speaks_first(config, story)
        return _verdict(one, Reachability.HAPPENS, detail, story)
    left_out = search.successors.not_looked_at(search.settled_faults)
    faults = search.settled_faults
    if search.stopped is Stopped.ENOUGH:
        left_out = (*left_out, f"what takes more than {pluralize(faults or 0, 'fault')}")
    if search.ends:
        left_out = (*left_out, "what follows a split brain")
    if search.stopped is Stopped.COMPLETE and not left_out:
        outcome, text = Reachability.CANNOT_HAPPEN, f"all {search.seen} states were looked at"
    elif search.stopped in (Stopped.COMPLETE, Stopped.ENOUGH):
        outcome, text = Reachability.NOT_WITHIN, f"not in the {search.seen} states that were looked at"
    elif faults is None:
        outcome, text = Reachability.UNSETTLED, f"{search.stopped} after {search.seen} states"
    else:
        outcome = Reachability.UNSETTLED if search.bounds.faults is None else Reachability.NOT_WITHIN
        text = f"not within {pluralize(faults, 'fault')} ({search.seen} states)"
    return _verdict(one, outcome, text, left_out=left_out)


def _one_failure(single: Sequence[Failure]) -> Verdict:
    """Say whether a single failure ends quorum. `single` has those that do."""
    meaning = "one node or the device fails, or one node is cut off, and no node is quorate"
    if not single:
        text = "every single failure was tried"
        return Verdict(ONE_FAILURE, meaning, Reachability.CANNOT_HAPPEN, text, True)
    text = f"{', '.join(map(str, single))}: any of these alone" if len(single) > 1 else str(single[0])
    return Verdict(ONE_FAILURE, meaning, Reachability.HAPPENS, text, True, (single[0].story,))


def _cold_start(config: ClusterConfig, cold: tuple[tuple[int, ...], ...], failures: Failures) -> Verdict:
    meaning = "after a power cut, fewer than all nodes can start the cluster"
    if cold == (tuple(sorted(config.nodeids)),):
        outcome = Reachability.CANNOT_HAPPEN
        text = "all nodes are needed: one that stays down keeps the others from quorum"
    elif cold:
        outcome = Reachability.HAPPENS
        least = "; ".join(f"{_ids(nodeids)}{and_others(failures.alike(nodeids))}" for nodeids in cold[:4])
        text = f"the smallest sets that can: {least}"
    elif failures.is_limited:
        outcome = Reachability.UNSETTLED
        text = "there are too many sets of nodes to try; no one or two are enough"
    else:
        meaning = "nodes that can start after a power cut"
        return Verdict(COLD_START, meaning, Reachability.CANNOT_HAPPEN, "none can", True)
    return Verdict(COLD_START, meaning, outcome, text, False)


def _memory(whole: Whole, failures: Failures) -> Verdict:
    """Say whether the result depends on how nodes fail, and not only on which nodes are left."""
    meaning = "the same failures end differently in another order or at another pace"
    rules, nodes = whole.rules, len(whole.nodeids)
    stories: tuple[Story, ...] = ()
    left_out = {}
    if nodes < 3 or not (rules.config.last_man_standing or rules.auto_tie_breaker or rules.two_node):
        text = "what a part needs is a matter of votes, and not of what happened before"
    elif nodes > _MOST_REMEMBERED:
        text = "no order was tried"
        left_out = {f"any order of failures, as there are more than {_MOST_REMEMBERED} nodes": True}
    elif stories := failures.memory():
        one, other = (sorted(story[-1].quorate) for story in stories)
        text = f"quorate in the end: {_ids(one)} if they fail at once, {_ids(other)} if one by one"
    else:
        text = "up to three nodes were tried in every order"
        windows = "failures of which some wait for the windows to pass and some do not"
        left_out = {
            f"failures of more than {MOST_ORDERED} nodes": nodes > MOST_ORDERED + 1,
            windows: rules.config.last_man_standing,
        }
    not_looked_at = tuple(what for what, is_so in left_out.items() if is_so)
    absent = Reachability.NOT_WITHIN if not_looked_at else Reachability.CANNOT_HAPPEN
    outcome = Reachability.HAPPENS if stories else absent
    return Verdict(MEMORY, meaning, outcome, text, False, stories, not_looked_at)


def _ids(nodeids: Sequence[int]) -> str:
    return ids_in_words(nodeids) or "no node"
