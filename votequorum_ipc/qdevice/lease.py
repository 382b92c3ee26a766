"""A vote callback that grants the device's vote to one partition at a time.

A store outside the cluster holds a record with the lease holder's node id and a sequence number. As a
heartbeat, the holder writes a new record with the next number each time its callback runs. If another node
sees no new record for `silence` seconds, it takes over the lease. The new holder doesn't vote until all the
votes cast in the previous holder's partition have expired.

The protocol compares only durations measured on one node, so clocks need not be synchronized. The holder
never releases the lease explicitly, even on a clean exit. It just lets the lease expire.
"""

from __future__ import annotations

import concurrent.futures
import json
import os
import re
import secrets
import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final, Protocol, TypeVar

from .._runtime.backend import sleep, steady_time
from ..errors import Timeout
from ..retry import Backoff
from .device import View
from .schedule import MAX_VOTE_AGE

T = TypeVar("T")

FORMAT: Final = 1
"""The version of the record format."""

# The initial and maximum delays between checks on the thread that accesses the file system, in seconds.
_INITIAL_POLL_DELAY: Final = 0.001
_MAX_POLL_DELAY: Final = 0.1

_FILE_NAME: Final = re.compile(r"lease\.(?P<number>\d{1,18})(?P<temporary>\.\w+)?")


class LeaseStore(Protocol):
    """Shared storage for a `Lease`.

    All nodes must use the same store. It only needs to keep the most recent record, but writes must be
    durable: once the store has accepted a record, it must never revert to an older one.
    """

    async def read(self) -> tuple[int, bytes] | None:
        """Return the number and content of the newest record, or None if the store is empty.

        Raises:
            OSError: The store could not be read.
        """

    async def write(self, number: int, record: bytes) -> bool:
        """Atomically store a record, unless one with the same or a higher number exists.

        Returns:
            Whether the record was stored.

        Raises:
            OSError: The write failed, or the store is unreachable. The record may have been saved anyway.
        """


@dataclass(frozen=True, slots=True)
class _Record:
    number: int
    holder: int
    """The holder's node id."""
    since: int
    """The number of the record with which the current holder acquired the lease. This is 1 for the first
    holder."""
    age: float
    """A lower bound on how long the current holder has had the lease, in seconds."""

    @classmethod
    def decode(cls, number: int, data: bytes) -> _Record:
        values: Any = json.loads(data)
        if values["format"] != FORMAT:
            raise OSError(f"unsupported lease format {values['format']!r}; this release supports {FORMAT}")
        return cls(number, int(values["holder"]), int(values["since"]), float(values["age"]))

    def encode(self) -> bytes:
        values = {"format": FORMAT, "holder": self.holder, "since": self.since, "age": round(self.age, 3)}
        return json.dumps(values).encode()


class Lease:
    """A vote callback that gives the device's vote to at most one partition.

    To use it, call `run_qdevice("shared-disk", Lease("/mnt/shared/quorum"))`.

    The device only votes in the lease holder's partition. If the holder stops renewing the lease, another
    node takes over after a timeout (the `silence` argument). The device starts voting in that node's
    partition once the old votes have expired, which takes `View.vote_life` seconds. A takeover therefore
    takes `silence + vote_life` seconds, or 10 + 42 with the defaults, plus a few polling intervals. This
    also applies if the holder shuts down cleanly; see "Taking a node down" in docs/quorum-devices.md.

    A partition that would have at most half of all configured votes with the device gets neither the lease
    nor the vote, unless the device has `master_wins` or an operator has lowered the expected votes. Some
    vote counts let two partitions be quorate with any device. The device then logs a warning when it starts.
    See "How many votes" in docs/quorum-devices.md.

    After a membership change, corosync can briefly count an old vote; see "What a lease guarantees" in
    docs/quorum-devices.md.

    While a membership change is in progress, `getinfo` still reports the previous vote
    and quorum, so two partitions can appear quorate. A flapping link can prolong the change indefinitely.
    Applications should therefore use `watch_quorum`, which reports `UNKNOWN` during a change, and stop their
    work if the state stays `UNKNOWN` for too long.

    Args:
        store: A directory that all nodes share, or a `LeaseStore`. The directory must not be the mount point
            of the shared file system; see `LeaseDirectory`.
        silence: If the lease isn't renewed for this many seconds, another node takes it over.
    """

    def __init__(self, store: LeaseStore | str | os.PathLike[str], *, silence: float = 10.0) -> None:
        if isinstance(store, str | os.PathLike):
            store = LeaseDirectory(store)
        self._store = store
        self._silence = silence
        self._latest: _Record | None = None
        self._latest_seen_at = 0.0
        """When this node first read `_latest`, or was last in a minority if that is later."""
        self.reason = ""
        """The explanation for the most recent decision, as shown by `votequorum-ipc qdevice status`."""

    async def __call__(self, view: View) -> bool:
        """Renew or acquire the lease if possible, and return whether the device may vote for this partition.

        Raises:
            OSError: The store is unavailable, or its record is invalid.
            Timeout: The store took more than one second, so its response may be stale.
        """
        self.reason = ""
        started = steady_time()
        record = await self._read()
        if view._minority_reason:
            # Don't renew the lease either, so that a partition that can use it may take it over.
            self.reason = view._minority_reason
            # The holder may be in a minority too, so its silence doesn't mean that it has failed.
            self._latest_seen_at = steady_time()
            return False
        next_record = self._next_record(record, view.node_id, started)
        if next_record is not None:
            started = steady_time()
            await self._store.write(next_record.number, next_record.encode())
            record = await self._read()  # Another node may have won the race.
        if steady_time() - started > MAX_VOTE_AGE:
            raise Timeout(f"the lease store took longer than {MAX_VOTE_AGE:g} s to respond")
        return self._may_vote(record, view)

    def _next_record(self, record: _Record | None, node_id: int, now: float) -> _Record | None:
        """Return the record that renews or acquires the lease, or None if another node still holds it."""
        if record is None:
            return _Record(number=1, holder=node_id, since=1, age=0.0)
        number = record.number + 1
        elapsed = now - self._latest_seen_at
        if record.holder == node_id:
            return _Record(number, holder=node_id, since=record.since, age=record.age + elapsed)
        if elapsed > self._silence:
            return _Record(number, holder=node_id, since=number, age=0.0)
        return None

    def _may_vote(self, record: _Record | None, view: View) -> bool:
        if record is None:
            self.reason = "another node is acquiring the lease"
            return False
        if record.holder not in view.members:
            self.reason = f"the lease is held by node {record.holder}, which is not in this partition"
            return False
        self.reason = f"node {record.holder} holds the lease"
        had_previous_holder = record.since != 1
        remaining = view.vote_life - record.age
        if had_previous_holder and remaining > 0:
            self.reason += f", but the previous holder's votes may take {remaining:.0f} s to expire"
            return False
        return True

    async def _read(self) -> _Record | None:
        stored = await self._store.read()
        if stored is None:
            return None
        number, data = stored
        try:
            record = _Record.decode(number, data)
        except (ValueError, KeyError, TypeError) as error:
            raise OSError(f"lease record {number} is invalid: {error!r}") from None
        if record != self._latest:
            self._latest = record
            self._latest_seen_at = steady_time()
        return record


class LeaseDirectory:
    """A `LeaseStore` that keeps records in a shared directory, as files `lease.1`, `lease.2` and so on.

    The directory must already exist, below the file system's mount point. The mount point itself also exists
    while nothing is mounted, so a node could take a lease of its own there.

    Writes must be visible to other nodes immediately. For NFS, use the mount options `noac,lookupcache=none`.
    The file system must not depend on the quorum of this cluster, which rules out GFS2 and OCFS2.

    Each operation runs in a worker thread, so that a hung file system does not block the event loop.
    """

    def __init__(self, directory: str | os.PathLike[str]) -> None:
        self._directory = Path(directory)
        self._thread = threading.Thread()
        self._result: concurrent.futures.Future[Any] = concurrent.futures.Future()

    async def read(self) -> tuple[int, bytes] | None:
        """See `LeaseStore.read`."""
        return await self._run_in_thread(self._read)

    async def write(self, number: int, record: bytes) -> bool:
        """See `LeaseStore.write`."""
        return await self._run_in_thread(partial(self._write, number, record))

    async def _run_in_thread(self, function: Callable[[], T]) -> T:
        """Call a function in a new thread.

        If we are cancelled, the thread keeps running, and the next call waits for it to finish. A hung file
        system therefore ties up only one thread.
        """
        result: concurrent.futures.Future[T] = concurrent.futures.Future()

        def run() -> None:
            try:
                result.set_result(function())
            except Exception as error:
                result.set_exception(error)

        await self._wait_for_thread()
        self._result = result
        self._thread = threading.Thread(target=run, daemon=True)
        self._thread.start()
        # Sleep even if the thread has finished already, so that its speed doesn't affect a mock clock.
        await sleep(Backoff(_INITIAL_POLL_DELAY).pause())
        await self._wait_for_thread()
        return result.result()

    async def _wait_for_thread(self) -> None:
        backoff = Backoff(_INITIAL_POLL_DELAY, _MAX_POLL_DELAY)
        # A thread stays alive for a moment after its work. In a forked child, it is dead without a result.
        while self._thread.is_alive() and not self._result.done():
            await sleep(backoff.pause())

    def _read(self) -> tuple[int, bytes] | None:
        newest = self._newest_number()
        while newest is not None:
            try:
                return newest, self._path(newest).read_bytes()
            except FileNotFoundError:
                # Normally, a writer has removed this record since we listed the directory. If the record is
                # still listed, as a dangling symlink would be, retrying won't help.
                missing = newest
                newest = self._newest_number()
                if newest == missing:
                    raise
        return None

    def _write(self, number: int, record: bytes) -> bool:
        # link(2) is atomic and fails if the target exists, so if two nodes try to create the same lease file,
        # only one of them succeeds.
        temporary = self._directory / f"lease.{number}.{secrets.token_hex(8)}"
        try:
            with temporary.open("xb") as file:
                file.write(record)
                file.flush()
                os.fsync(file.fileno())
            self._path(number).hardlink_to(temporary)
        except FileExistsError:
            return False
        finally:
            temporary.unlink(missing_ok=True)

        newest = self._newest_number()
        if newest is not None and newest > number:
            # We lost the race after all. A record with this number did exist, and we were able to create the
            # file only because that record had already been cleaned up.
            self._path(number).unlink(missing_ok=True)
            return False
        self._remove_before(number - 1)
        return True

    def _remove_before(self, number: int) -> None:
        """Remove all files numbered below `number`, including temporary files left by killed writers."""
        for path in self._directory.iterdir():
            match = _FILE_NAME.fullmatch(path.name)
            if match and int(match["number"]) < number:
                path.unlink(missing_ok=True)

    def _newest_number(self) -> int | None:
        numbers = []
        for path in self._directory.iterdir():
            match = _FILE_NAME.fullmatch(path.name)
            if match and not match["temporary"]:
                numbers.append(int(match["number"]))
        return max(numbers, default=None)

    def _path(self, number: int) -> Path:
        return self._directory / f"lease.{number}"
