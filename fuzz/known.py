"""Remember which kinds of steps crash a daemon, so that later runs can avoid them and find other bugs.

We describe each step with a few short strings, called features, such as "request header truncated". After a
failing sequence has been shrunk, we record the features of its steps. We assume that any sequence with that
combination of features would trigger the same bug, so later runs drop any step that would complete the
combination. Replays never drop steps.

Don't reword the feature strings. They are stored in known.json, and the reproducers in `findings` have
regular expressions (`SIGNS`) that search for them.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from votequorum_ipc.strategies.steps import (
    HONEST_SIZE,
    Bell,
    Connect,
    Handshake,
    Poke,
    PokeData,
    Post,
    Send,
    Step,
    Truncate,
)

FILE: Final = "known.json"


class Known:
    """The bugs found so far. Each bug is represented by the combination of features that triggers it."""

    def __init__(self) -> None:
        self._combinations: set[frozenset[str]] = set()
        self._directory: Path | None = None

    def keep_in(self, directory: Path) -> None:
        """Load the combinations saved in `directory`, and save new ones there."""
        self._directory = directory
        file = directory / FILE
        if file.exists():
            self._combinations = {frozenset(combination) for combination in json.loads(file.read_text())}

    def add(self, combination: frozenset[str]) -> None:
        """Add a combination, and save the set."""
        self._combinations.add(combination)
        if self._directory is not None:
            self._directory.mkdir(parents=True, exist_ok=True)
            known = sorted(map(sorted, self._combinations))
            (self._directory / FILE).write_text(json.dumps(known, indent=1) + "\n")

    def unknown_part(self, steps: tuple[Step, ...]) -> tuple[Step, ...]:
        """Return the steps, omitting any step that would trigger a known bug."""
        kept: list[Step] = []
        seen: set[str] = set()
        for step, found in zip(steps, features(steps), strict=True):
            now = seen | found
            if not any(known <= now for known in self._combinations):
                kept.append(step)
                seen = now
        return tuple(kept)

    def label(self, steps: Sequence[Step]) -> str:
        """Return a label for the known bugs that these steps would trigger, or "" if there are none."""
        found = set().union(*features(steps))
        known = []
        for combination in self._combinations:
            if combination <= found:
                known.append(" and ".join(sorted(combination)))
        if not known:
            return ""
        return f"known: {'; '.join(sorted(known))}"


def signature(steps: tuple[Step, ...]) -> frozenset[str]:
    """Given a failing sequence, return the features that identify the bug.

    If any steps violate the transport protocol, we assume that those violations are the cause. Otherwise, we
    use the features of the requests.
    """
    found = set().union(*features(steps))
    violations = set().union(*map(_violations, steps))
    requests = {feature for feature in found - violations if not feature.startswith("connect to ")}
    return frozenset(violations or requests or found)


def without_violations(step: Step) -> Step:
    """Return a copy of a `Connect` or `Send` step with its transport parameters reset to valid values.

    Any other kind of step is returned unchanged.
    """
    match step:
        case Connect():
            return replace(step, max_msg_size=HONEST_SIZE)
        case Send():
            return replace(step, posts=1, bells=1, chunk_size=None)
    return step


def features(steps: Sequence[Step]) -> list[set[str]]:
    """Return a set of features for each step.

    The features describe the step's service, its request type, and any protocol violations.
    """
    services: dict[int, str] = {}
    found = []
    for step in steps:
        step_features = set(_violations(step))
        if isinstance(step, Connect):
            services[step.connection] = step.service
            step_features.add(f"connect to {step.service}")
        elif isinstance(step, Send):
            step_features.add(_request(step, services.get(step.connection, "nobody")))
        found.append(step_features)
    return found


def _request(step: Send, service: str) -> str:
    """Describe a request from the point of view of the service that receives it.

    A request that was generated for a different service has a misleading name, so we use the message id
    instead.
    """
    if step.about.startswith(f"{service} "):
        return step.about
    return f"{service} request {int.from_bytes(step.data[:4], sys.byteorder, signed=True)}"


def _violations(step: Step) -> Iterator[str]:
    """Yield the ways in which a step violates the transport protocol."""
    match step:
        case Connect() if step.max_msg_size < HONEST_SIZE:
            yield "a connection for small messages"
        case Handshake():
            yield f"{'unfinished' if step.stay else 'broken off'} handshake with {step.service}"
        case Send():
            yield from _send_violations(step)
        case Bell():
            yield "doorbells for nothing"
        case Post():
            yield f"{step.way} messages announced that are not there"
        case Poke():
            yield f"a false {step.field}"
        case PokeData():
            yield f"{step.way} ring's data"
        case Truncate():
            # Truncation triggers two known bugs. Name the exact file, so that avoiding one bug doesn't also
            # hide the other.
            yield f"{step.way} {step.part} truncated"


def _send_violations(step: Send) -> Iterator[str]:
    if step.bells < step.posts:
        yield "fewer doorbells than chunks"
    if step.bells > step.posts:
        yield "more doorbells than chunks"
    if step.chunk_size is not None:
        yield "a false chunk size"
    if len(step.data) > HONEST_SIZE:
        yield "a request that is too long"
