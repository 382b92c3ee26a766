"""A fake connection for the tracer to watch, with rings in /dev/shm that are named like corosync's."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Callable, Iterable
from typing import Self

from harness.waiting import eventually
from votequorum_ipc.ring.buffer import Ring
from votequorum_ipc.trace.messages import Seen
from votequorum_ipc.trace.tracer import Tracer
from votequorum_ipc.wire import Layout
from votequorum_ipc.wire.votequorum import GETINFO, GETINFO_RESPONSE

RESPONSE = {
    **dict.fromkeys(GETINFO_RESPONSE.fields, 1),
    "qdevice_name": "",
}


def connection_directory() -> str:
    """Create an empty directory that is named like a connection from this process to itself."""
    return tempfile.mkdtemp(prefix=f"qb-{os.getpid()}-{os.getpid()}-9-", dir="/dev/shm")


class FakeConnection:
    """Plays both the client and corosync on one connection."""

    def __init__(self, service: str = "votequorum", max_msg_size: int = 8192, directory: str = "") -> None:
        self.directory = directory or connection_directory()
        self.requests, self.responses, self.events = (
            Ring.create(f"{self.directory}/qb-{direction}-{service}", max_msg_size)
            for direction in ("request", "response", "event")
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        for ring in (self.requests, self.responses, self.events):
            ring.close()
        shutil.rmtree(self.directory, ignore_errors=True)

    def call(self, nodeid: int = 0) -> None:
        """Simulate a complete call, in which both the request and the response are read."""
        self.request(nodeid)
        self.requests.read()
        self.respond(nodeid)

    def request(self, nodeid: int = 0) -> None:
        """Write a request and leave it unread."""
        assert self.requests.write(GETINFO.encode(nodeid=nodeid))

    def respond(self, nodeid: int = 0) -> None:
        """Write a response, and read it as the client would."""
        assert self.responses.write(GETINFO_RESPONSE.encode(**{**RESPONSE, "nodeid": nodeid}))
        self.responses.read()


def until(tracer: Tracer, found: Callable[[list[Seen]], object]) -> list[Seen]:
    """Poll the tracer until the records so far satisfy `found`, and return those records."""
    seen: list[Seen] = []

    def poll() -> object:
        seen.extend(tracer.poll())
        return found(seen)

    eventually(poll, otherwise=lambda: f"the tracer reports the expected records; got {seen}")
    return seen


def with_layout(seen: Iterable[Seen], layout: Layout) -> list[Seen]:
    """Return the records that have the given layout."""
    return [each for each in seen if getattr(each, "layout", None) is layout]
