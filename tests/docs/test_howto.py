"""Run the examples in the library's guides.

We run them without a daemon, and against a simulated cluster that listens on corosync's default addresses.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import IO, NamedTuple

import pytest

from harness import leftovers
from harness.config import Config, Node
from harness.host import ROOT, Host
from harness.markdown import code_blocks
from harness.waiting import DEADLINE, eventually
from tests.cli.command import on_host
from tests.docs.terminals import python
from tests.samples import run_pytest
from votequorum_ipc import blocking

pytestmark = pytest.mark.extended

LIBRARY = ROOT / "docs" / "library"
ENVIRONMENT = {
    **os.environ,
    "PYTHONPATH": str(ROOT),
    "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
}


def block(page: str, language: str = "python", index: int = 0) -> str:
    """Return an example from a guide."""
    return code_blocks((LIBRARY / f"{page}.md").read_text(), language)[index]


def run(host: Host, *command: str) -> subprocess.CompletedProcess[str]:
    """Run a command on a host, and wait for it to exit."""
    return subprocess.run(
        host.command([*command]),
        env=ENVIRONMENT,
        capture_output=True,
        text=True,
        timeout=DEADLINE,
        check=False,
    )


@pytest.fixture(scope="module")
def host(real_corosync: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    """A host without a daemon."""
    with contextlib.closing(Host(tmp_path_factory.mktemp("bare"))) as bare:
        yield bare


class Served(NamedTuple):
    """A simulated cluster that listens on corosync's default addresses."""

    host: Host
    console: IO[str]
    """The standard input of `serve`."""

    @contextlib.contextmanager
    def split(self, argument: str) -> Iterator[None]:
        """Partition the cluster. On exit, heal it and wait, because the next test shares the cluster."""
        print("split", argument, file=self.console, flush=True)
        try:
            yield
        finally:
            print("heal", file=self.console, flush=True)
            eventually(self.is_healthy)

    def is_healthy(self) -> bool:
        """Return whether all three nodes have formed a quorate membership."""
        with self.host.namespace():
            status = blocking.cluster_status(timeout=DEADLINE)
        return status.quorate and not status.being_decided and len(status.members) == 3


@pytest.fixture(scope="module")
def served(real_corosync: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    """A three-node cluster that is configured for a quorum device."""
    host = Host(tmp_path_factory.mktemp("host"))
    command = host.command([sys.executable, "-m", "votequorum_ipc", "serve", "--device", "1"])
    with contextlib.closing(host):
        pipe = subprocess.PIPE
        with subprocess.Popen(command, text=True, env=ENVIRONMENT, stdin=pipe, stdout=pipe) as serve:
            try:
                assert serve.stdin
                assert serve.stdout
                assert "serving" in serve.stdout.readline()
                cluster = Served(host, serve.stdin)
                eventually(cluster.is_healthy)
                yield cluster
            finally:
                serve.kill()
                serve.wait()
                leftovers.remove_files(serve.pid)


@contextlib.contextmanager
def running(host: Host, program: str) -> Iterator[IO[str]]:
    """Start a long-running program, and capture its stdout and stderr together."""
    with python(host, "-c", program) as process:
        assert process.stdout
        yield process.stdout


AS_ON_A_CLUSTER_NODE = """
from votequorum_ipc.ipc import diagnosis
diagnosis._shares_network_with_init = lambda: True
diagnosis._is_in_a_container = lambda: False
diagnosis._COROSYNC_CONF = diagnosis.__file__  # any file that exists
"""
"""The advice in the error message depends on the machine. The guide shows the advice for a cluster node."""


def test_work_waits_for_missing_corosync(host: Host) -> None:
    with running(host, AS_ON_A_CLUSTER_NODE + block("run-while-quorate")) as output:
        assert output.readline() == block("run-while-quorate", "console", 1)


def test_work_stops_on_quorum_loss(served: Served) -> None:
    with running(served.host, block("run-while-quorate")) as output:
        assert [output.readline().strip() for _ in range(2)] == ["working", "working"]
        with served.split("1:2"):
            assert any("stops: no quorum" in line for line in output)


def test_watch_example_reports_quorum_loss(served: Served) -> None:
    with running(served.host, block("watch-quorum")) as output:
        # If this machine stalls for longer than the watcher's timeout, UNKNOWN is the correct output.
        known = (line for line in output if not line.startswith("unknown"))
        assert next(known) == "quorate, with nodes [1, 2, 3]\n"
        with served.split("1:1"):
            assert any(line.startswith("not quorate: 1 of 4 votes") for line in known)


@pytest.mark.slow
def test_service_only_stops_if_isolated(start_cluster) -> None:
    """The timeouts are long enough for the watchers to report UNKNOWN in each failover."""
    cluster = start_cluster(Config(nodes=(Node(1), Node(2), Node(3)), totem={"token": 2500}))
    service = block("watch-quorum", index=1)
    with running(cluster[1].host, service) as isolated, running(cluster[2].host, service) as survivor:
        assert (next(isolated), next(survivor)) == ("started\n", "started\n")
        cluster[3].kill()
        cluster.wait_agreed()
        cluster.start()
        cluster.partition([1], [2, 3])
        assert next(isolated) == "stopped\n"
        cluster.heal()
        assert next(isolated) == "started\n"
        for output in (isolated, survivor):
            os.set_blocking(output.fileno(), False)
            assert not output.buffer.read()


def test_script_without_corosync_exits_1(host: Host) -> None:
    done = run(host, sys.executable, "-c", block("check-in-a-script"))
    assert done.stderr.startswith("quorum is unknown: corosync is not running here")
    assert done.returncode == 1


def test_example_script_reports_quorum(served: Served) -> None:
    done = run(served.host, sys.executable, "-c", block("check-in-a-script"))
    assert (done.stdout, done.stderr, done.returncode) == ("quorate\n", "", 0)


def test_example_fails_without_quorum_provider(start_daemon) -> None:
    """Such a daemon claims to be quorate, even on an isolated node."""
    daemon = start_daemon(Config(provider=None))
    done = daemon.run([sys.executable, "-c", block("check-in-a-script")])
    assert (done.stdout, done.returncode) == ("", 1)
    assert "without a quorum provider" in done.stderr


def test_members_example_lists_missing_node(start_cluster) -> None:
    program = code_blocks((LIBRARY / "check-in-a-script.md").read_text(), "python")[1]
    cluster = start_cluster(Config(nodes=(Node(1), Node(2), Node(3))))
    cluster[3].stop()
    cluster.wait_agreed()
    done = cluster[1].run([sys.executable, "-c", program])
    documented = block("check-in-a-script", "console")
    assert (done.stdout, done.stderr, done.returncode) == (documented, "", 0)


def test_polling_example_reports_quorum_loss(served: Served) -> None:
    *_, program = code_blocks((LIBRARY / "check-in-a-script.md").read_text(), "python")
    with running(served.host, program) as output:
        assert "working\n" in output
        with served.split("1:1"):
            assert any(line.startswith("waiting: 1 of 4 votes is present") for line in output)


def test_shell_example_skips_backup_if_no_corosync(host: Host) -> None:
    assert "not starting" in run(host, "sh", "-c", block("check-in-a-script", "sh")).stderr


def test_shell_example_starts_backup_when_quorate(served: Served) -> None:
    assert "starting the backup" in run(served.host, "sh", "-c", block("check-in-a-script", "sh")).stdout


def test_alert_example_sends_mail(served: Served, tmp_path: Path) -> None:
    """We replace `mail` with a fake that records the subject lines."""
    sent = tmp_path / "sent"
    os.mkfifo(sent)
    (tmp_path / "mail").write_text(f'#!/bin/sh\necho "$2" > {sent}\n')
    (tmp_path / "mail").chmod(0o755)
    command = f"exec {block('../operations/monitoring', 'console').removeprefix('$ ')}"
    environment = {**ENVIRONMENT, "PATH": f"{tmp_path}:{ENVIRONMENT['PATH']}"}
    with subprocess.Popen(served.host.command(["sh", "-c", command]), env=environment) as monitor:
        subjects = [sent.read_text()]
        monitor.terminate()
        subjects.append(sent.read_text())
    assert [subject.partition(": ")[2] for subject in subjects] == [
        "quorate: 3 of 4 votes, 3 needed\n",
        "monitor has stopped: quorum changes will no longer be reported\n",
    ]


def test_device_example_exits_1_without_corosync(host: Host, tmp_path: Path) -> None:
    done = run(host, sys.executable, "-c", block("../operations/lease"), str(tmp_path / "lock"))
    assert done.stderr.startswith("the device cannot vote: corosync is not running here")
    assert done.returncode == 1


def test_status_command_shows_who_holds_the_lease(served: Served, tmp_path: Path) -> None:
    program = block("../operations/lease").replace("sys.argv[1]", repr(str(tmp_path)))
    with running(served.host, program):
        eventually(lambda: "node 1 holds the lease" in on_host(served.host, "qdevice", "status").stdout)
    # The vote of a killed device would change the results of other tests that share this cluster.
    assert on_host(served.host, "qdevice", "unregister").returncode == 0


def test_pytest_example_passes(tmp_path: Path) -> None:
    stdout = run_pytest(block("run-while-quorate", index=3), tmp_path)
    assert "1 passed" in stdout, stdout


def test_leader_election_example(served: Served) -> None:
    program = "import os; print(os.getpid())\n" + block("groups")
    with running(served.host, program) as second:
        second_pid = int(second.readline())
        assert second.readline() == "I lead\n"
        with running(served.host, program) as third:
            third_pid = int(third.readline())
            # The lowest pid leads. That is the older process, unless pids have wrapped around.
            leader = min(second_pid, third_pid)
            for pid, output in ((second_pid, second), (third_pid, third)):
                expected = "I lead\n" if pid == leader else f"process {leader} on node 1 leads\n"
                assert output.readline() == expected
        assert second.readline() == "I lead\n"


def test_cpg_example_sends_state_to_joining_members(served: Served) -> None:
    """Members that join later must receive the current value."""
    share = code_blocks((LIBRARY / "groups.md").read_text(), "python")[1]
    with contextlib.ExitStack() as stack:
        members = []
        for arguments, value in (
            (["one"], "one"),
            ([], "one"),
            (["two words"], "two words"),
            ([], "two words"),
        ):
            program = share.replace("sys.argv", repr(["share.py", *arguments]))
            members.append(stack.enter_context(running(served.host, program)))
            assert any(line == f"{value}\n" for line in members[-1])
        assert [members[number].readline() for number in (0, 1)] == ["two words\n"] * 2
