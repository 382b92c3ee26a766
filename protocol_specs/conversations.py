"""IPC traffic recorded from corosync's own tools and from Pacemaker.

Each file in `recorded/` is a compressed `votequorum-ipc trace` recording from a single real node. Tests check
that the simulator responds as corosync did. To record the files again, run
`python -m protocol_specs.conversations` as root. corosync must be installed. Pacemaker is optional: if it
isn't installed, the existing Pacemaker recording is kept.
"""

from __future__ import annotations

import contextlib
import functools
import gzip
import shutil
import signal
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from harness import requirements
from harness.config import Config
from harness.daemon import Daemon, one_node
from harness.waiting import eventually
from votequorum_ipc.fuzzing import conversations
from votequorum_ipc.strategies.steps import Step
from votequorum_ipc.trace.messages import Client, Seen, SeenCall, SeenEvent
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


@functools.cache
def _without_origin(client: Client) -> Client:
    return Client(replace(client.program, origin=""), client.service)


def _record(name: str, daemon: Daemon, workload: Callable[[], None]) -> None:
    """Record a daemon's traffic while `workload` runs."""
    with tempfile.TemporaryDirectory() as directory, Tracer(daemon.pid) as tracer:
        path = Path(directory) / "file"
        with contextlib.closing(Recorder(path)) as recorder:
            tracer.poll()
            thread = threading.Thread(target=workload)
            thread.start()
            while thread.is_alive() or len(tracer):
                for seen in tracer.poll():
                    # Keep details of the recording machine out of the repository.
                    recorder.add(replace(seen, client=_without_origin(seen.client)))
        DIRECTORY.mkdir(exist_ok=True)
        (DIRECTORY / f"{name}.pcap.gz").write_bytes(gzip.compress(path.read_bytes(), mtime=0))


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
            _record(name, daemon, functools.partial(workload, daemon))
            print(f"{name}: {len(conversation(name))} calls and events")


if __name__ == "__main__":
    main()
