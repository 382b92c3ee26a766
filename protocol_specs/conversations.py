"""IPC traffic recorded from corosync's own tools and from Pacemaker.

Each file in `recorded/` is a compressed `votequorum-ipc trace` recording from a single real node, in the
format that `test-data.md` specifies. To record the files again, run
`python -m protocol_specs.conversations` as root. corosync must be installed. Pacemaker is optional: if it
isn't installed, the existing Pacemaker recording is kept. On a busy machine, the tracer can miss a
connection. The command then fails, and keeps the existing file.
"""

from __future__ import annotations

import contextlib
import functools
import gzip
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Final

from harness import requirements
from harness.config import Config
from harness.cref.cmap import CMap
from harness.daemon import Daemon, one_node
from harness.waiting import eventually
from votequorum_ipc.fuzzing import conversations
from votequorum_ipc.strategies.steps import Step
from votequorum_ipc.trace.messages import Client, Seen, SeenCall, SeenEvent, Trouble
from votequorum_ipc.trace.recording import Recorder, read
from votequorum_ipc.trace.tracer import Tracer
from votequorum_ipc.wire import Kind

DIRECTORY: Final = Path(__file__).parent / "recorded"

CONFIG: Final = Config()
"""The corosync configuration that was used for the recordings."""

COMMANDS: Final = {
    "quorumtool": ("corosync-quorumtool -s", "corosync-quorumtool -l", "corosync-quorumtool -e 1"),
    "cfgtool": ("corosync-cfgtool -s", "corosync-cfgtool -n", "corosync-cfgtool -a 1"),
    "cmapctl": (
        "corosync-cmapctl nodelist.",
        "corosync-cmapctl -s a.key u8 7",
        "corosync-cmapctl -g a.key",
        "corosync-cmapctl -d a.key",
        "corosync-cmapctl -g a.key",
    ),
    "cpgtool": ("corosync-cpgtool", "corosync-cpgtool -d -n"),
}


def conversation(name: str) -> list[Seen]:
    """Load one recording, such as "quorumtool" or "pacemaker"."""
    return [*read(DIRECTORY / f"{name}.pcap.gz")]


def steps() -> list[tuple[Step, ...]]:
    """Return the requests of each recorded client, as seeds for fuzzing."""
    clients: list[tuple[Step, ...]] = []
    for path in sorted(DIRECTORY.iterdir()):
        clients.extend(conversations(path))
    return clients


def names() -> list[str]:
    """Return the names of all recordings."""
    return sorted(path.name.removesuffix(".pcap.gz") for path in DIRECTORY.iterdir())


def messages() -> Iterator[tuple[str, Kind, bytes]]:
    """Yield the service, kind and bytes of every recorded message."""
    for name in names():
        for seen in conversation(name):
            service = seen.client.service
            if isinstance(seen, SeenCall):
                yield service, Kind.REQUEST, seen.request
                if seen.answer:
                    yield service, Kind.RESPONSE, seen.answer
            elif isinstance(seen, SeenEvent):
                yield service, Kind.EVENT, seen.data


# --- recording ---


class IncompleteTraceError(Exception):
    """The tracer may have missed some messages."""


@functools.cache
def _without_origin(client: Client) -> Client:
    return Client(replace(client.program, origin=""), client.service)


def _record(name: str, daemon: Daemon, workload: Callable[[], object]) -> None:
    """Record a daemon's traffic while `workload` runs. After any error, the existing file is unchanged."""
    records = _trace(daemon, workload)
    for seen in records:
        # Pacemaker leaves some events unread, but they are in the trace.
        if isinstance(seen, Trouble) and not seen.text.startswith("does not read its events"):
            raise IncompleteTraceError(f"{seen.client.program}: {seen.text}")
    if not records:
        raise IncompleteTraceError("no client sent a request")

    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "file"
        with contextlib.closing(Recorder(path)) as recorder:
            for seen in records:
                # Keep details of the recording machine out of the repository.
                recorder.add(replace(seen, client=_without_origin(seen.client)))
        DIRECTORY.mkdir(exist_ok=True)
        (DIRECTORY / f"{name}.pcap.gz").write_bytes(gzip.compress(path.read_bytes(), mtime=0))


def _trace(daemon: Daemon, workload: Callable[[], object]) -> list[Seen]:
    """Return the traffic of the programs that `workload` runs."""
    records: list[Seen] = []
    own_services: set[str] = set()

    def is_wanted(client: Client) -> bool:
        if client.program.pid == os.getpid():
            own_services.add(client.service)
            return False
        return True

    def has_caught_up() -> bool:
        records.extend(tracer.poll())
        return "cmap" in own_services and len(tracer) == 0

    with Tracer(daemon.pid, is_wanted) as tracer, ThreadPoolExecutor() as executor:
        tracer.poll()
        if not tracer.uses_inotify:
            raise IncompleteTraceError("inotify is unavailable")
        running = executor.submit(workload)
        while not running.done():
            records.extend(tracer.poll())
        running.result()
        # The tracer learns of connections late, but in order. Once it sees ours, it has seen all the others.
        with daemon.namespace(), CMap():
            eventually(has_caught_up, otherwise="the tracer has seen every connection close")
    return records


def _run_each(commands: Sequence[str], daemon: Daemon) -> None:
    for command in commands:
        daemon.host.run(command.split())


def _pacemaker(daemon: Daemon) -> None:
    """Start Pacemaker in private directories, wait until it has elected a DC, and then stop it."""
    daemon.host.run(["sh", "-c", _PREPARE], check=True)
    log = daemon.directory / "pacemaker.log"
    pacemaker = daemon.host.start(["unshare", "--uts", "sh", "-c", "hostname node1; exec pacemakerd"], log)
    eventually(lambda: "partition with quorum" in daemon.host.run(["crm_mon", "-1"]).stdout)
    pacemaker.signal(signal.SIGTERM)
    pacemaker.wait()


_PREPARE: Final = """
    set -e
    cp -a /var/lib/pacemaker /run/pacemaker
    mount --bind /run/pacemaker /var/lib/pacemaker
    mount -t tmpfs tmpfs /var/log
    install -d -o hacluster -g haclient /run/crm /var/log/pacemaker
"""
"""A shell script that gives Pacemaker private copies of the directories that it writes to."""


def main() -> None:
    """Record all conversations."""
    if reason := requirements.missing():
        sys.exit(reason)
    workloads: dict[str, Callable[[Daemon], object]] = {
        name: functools.partial(_run_each, commands) for name, commands in COMMANDS.items()
    }
    if shutil.which("pacemakerd"):
        workloads["pacemaker"] = _pacemaker
    for name, workload in workloads.items():
        with tempfile.TemporaryDirectory() as directory, one_node(CONFIG, Path(directory)) as daemon:
            try:
                _record(name, daemon, functools.partial(workload, daemon))
            except IncompleteTraceError as error:
                sys.exit(f"{name}: kept the existing recording, because the new one is incomplete: {error}")
            print(f"{name}: {len(conversation(name))} calls and events")


if __name__ == "__main__":
    main()
