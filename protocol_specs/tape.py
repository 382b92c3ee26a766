"""Capture the messages that a C client exchanges with the daemon, by reading their ring buffers.

A message stays in the ring's data file after it has been read, until the ring wraps around. The C libraries
request rings of 1 MiB, so a whole conversation can be recovered afterwards.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

from harness.daemon import Daemon
from harness.waiting import eventually
from votequorum_ipc.trace.ring import WatchedRing
from votequorum_ipc.wire import SERVICES, Kind, message_id

from .frames import REFUSAL, Frame

Step = tuple[str, str, str]
"""The `case`, `context` and `client` of a `Frame`."""

_RING_KINDS: Final = {"request": Kind.REQUEST, "response": Kind.RESPONSE, "event": Kind.EVENT}


class Tape:
    """Records the messages on one connection, and collects them in `frames`."""

    def __init__(self, daemon: Daemon, directory: Path, service: str) -> None:
        self._service = service
        self._daemon = daemon
        self.directory = directory
        self._rings = {direction: _ring(directory / f"qb-{direction}-{service}") for direction in _RING_KINDS}
        self.frames: list[Frame] = []

    def step(
        self,
        case: str,
        context: str,
        client: str,
        act: Callable[[], Any],
        *,
        events: int = 0,
        refused: bool = False,
    ) -> Any:
        """Call `act`, and store the resulting messages as frames.

        `events` is the minimum number of events to wait for. Set `refused` if you expect the daemon not to
        recognize the request, in which case it responds with only a header.
        """
        result = act()
        captured: dict[str, list[bytes]] = {direction: [] for direction in self._rings}

        def enough() -> bool:
            for direction, ring in self._rings.items():
                captured[direction] += ring.take() or ()
            return len(captured["event"]) >= events

        eventually(enough, otherwise=lambda: f"{case}: expected {events} events{self._daemon.log_tail()}")
        for direction, messages in captured.items():
            names = [self._message(direction, data, refused) for data in messages]
            for number, (name, data) in enumerate(zip(names, messages, strict=True)):
                # A step can produce the same message several times. The last occurrence gets the plain
                # `case` label, and we add a numbered suffix to the earlier ones to keep the labels unique.
                later = names[number + 1 :].count(name)
                numbered = f"{case}, {later} before that" if later else case
                self.frames.append(Frame(name, numbered, context, client, "shm", data))
        return result

    def close(self) -> None:
        for ring in self._rings.values():
            ring.close()

    def skip(self) -> None:
        """Discard any messages that were sent after the last step."""
        for ring in self._rings.values():
            ring.take()

    def _message(self, direction: str, data: bytes, refused: bool) -> str:
        if refused and direction == "response":
            return REFUSAL
        for layout in SERVICES[self._service]:
            if layout.kind is _RING_KINDS[direction] and layout.id == message_id(data):
                return str(layout)
        raise LookupError(f"{self._service} has no {direction} {message_id(data)}")


def _ring(stem: Path) -> WatchedRing:
    header, data = (os.open(f"{stem}-{part}", os.O_RDONLY) for part in ("header", "data"))
    return WatchedRing(header, data, 0)


@contextlib.contextmanager
def taped(daemon: Daemon, service: str, open_client: Callable[[], Any], opening: Step) -> Iterator[Any]:
    """Connect a C client to the daemon. Yield the client and a `Tape` that records its messages."""
    before = set(daemon.connections())
    with daemon.namespace():
        client = open_client()
    with client:
        (directory,) = set(daemon.connections()) - before
        with contextlib.closing(Tape(daemon, directory, service)) as tape:
            tape.step(*opening, lambda: None)
            yield client, tape
    eventually(lambda: directory not in daemon.connections(), otherwise="expected the connection to close")
