"""Tests for `votequorum-ipc serve`, which stands in for corosync and is controlled through stdin."""

from __future__ import annotations

import contextlib
import json
import os
import pty
import re
import select
import signal
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self, cast

import pytest
import trio
import trio.testing

from harness.config import Config, Device, Node
from harness.host import Host
from harness.waiting import DEADLINE, eventually, eventually_async
from tests.against_corosync.simulator import comparable
from tests.conftest import StartDaemon
from votequorum_ipc import RingId, Votequorum
from votequorum_ipc.blocking import Cmap
from votequorum_ipc.blocking import Votequorum as BlockingVotequorum
from votequorum_ipc.cli.serve.console import Console
from votequorum_ipc.cli.serve.display import Display
from votequorum_ipc.testing import simulated_cluster

if TYPE_CHECKING:
    from votequorum_ipc.cli.serve.line_input import LineInput

from harness.skipping import NOBODY

from .command import on_host, run_cli, start, votequorum_ipc
from .served import Served


@dataclass
class Screen:
    """The last output for each node."""

    lines: Sequence[str] = ("",) * 3

    def show(self, lines: Sequence[str]) -> None:
        self.lines = lines


CONF = """
totem {
    version: 2
    cluster_name: from-a-file
    token: 3000
}
nodelist {
    node {
        nodeid: 4
        ring0_addr: 192.0.2.4
        name: four
        quorum_votes: 2
    }
    node {
        nodeid: 7
        ring0_addr: 192.0.2.7
        name: seven
    }
}
quorum {
    provider: corosync_votequorum
    wait_for_all: 1
}
"""


@pytest.fixture
def prefix(tmp_path: Path, worker_id: str) -> str:
    """A prefix that no other test uses."""
    return f"test-{worker_id}-{tmp_path.name}"


@pytest.fixture
def served(tmp_path: Path, prefix: str) -> Iterator[Served]:
    """A three-node cluster whose addresses start with `prefix`."""
    with Served(tmp_path, "--prefix", prefix) as served:
        yield served


def status(prefix: str, node: str = "") -> dict[str, Any]:
    result = run_cli("status", "--json", "--address", f"@{prefix}{node}-{{service}}")
    shape: dict[str, Any] = json.loads(result.stdout)
    return shape


def quorate(lines: list[str]) -> list[bool | None]:
    return [None if line.endswith("down") else "NOT QUORATE" not in line for line in lines]


def test_stdin_commands_control_simulated_nodes(served: Served) -> None:
    assert quorate(served.run_command("show")) == [True, True, True]
    assert quorate(served.run_command("down 3")) == [True, True, None]
    assert quorate(served.run_command("down 2")) == [False, None, None]
    assert quorate(served.run_command("up 2,3")) == [True, True, True]
    assert quorate(served.run_command("split 1:1")) == [False, True, True]
    assert quorate(served.run_command("move 1:2")) == [True, True, False]
    assert quorate(served.run_command("join 0 1   # a comment")) == [True, True, True]
    assert quorate(served.run_command("down 1,3")) == [None, False, None]
    assert quorate(served.run_command("up 2:1 3")) == [False, True, True]
    lines = served.run_command("SHOW")
    assert [line.split()[3] for line in lines] == ["2", "0", "0"]
    assert lines[1].endswith("members 2 3")
    assert "votes 2/3, quorum 2" in lines[1]


def test_stdin_commands_control_simulated_network(served: Served, prefix: str) -> None:
    """Commands that change links affect quorum and the latency statistics."""
    assert quorate(served.run_command("link down 1 2")) == [True, False, True]
    assert quorate(served.run_command("link up 1 2 0")) == [True, True, True]
    assert quorate(served.run_command("link down 1 2")) == [True, False, True]
    assert quorate(served.run_command("heal")) == [True, True, True]
    assert quorate(served.run_command("leave 2")) == [True, None, True]
    served.run_command("up 2")
    served.run_command("latency 1 2 0.1")
    served.run_command("link latency 1 3 0.2")
    with Cmap.initialize(map="stats", address=f"@{prefix}-{{service}}") as stats:
        assert stats.get("stats.knet.node3.link0.latency_max") == 200_000
        assert stats.get("stats.knet.node2.link0.latency_max") == 100_000


def test_invalid_link_command_is_rejected(served: Served) -> None:
    for rest in ("", " 1 2", " down 1", " down 1 9", " down 1 2 3", " loss 1 2", " loss 1 2 x"):
        complaint = served.run_invalid_command(f"link{rest}")
        assert re.search("for example|there is no|no such node|have no link|is not a number", complaint), rest


def test_clients_see_failures_injected_via_stdin(served: Served, prefix: str) -> None:
    """Clients connect at the addresses that `serve` prints."""
    assert f"node 1: --address '@{prefix}-{{service}}'" in served.output()
    assert f"node 3: --address '@{prefix}-3-{{service}}'" in served.output()
    assert [member["name"] for member in status(prefix)["members"]] == ["node1", "node2", "node3"]
    served.run_command("split 1:1")
    assert status(prefix)["quorate"] is False
    assert status(prefix, "-2")["quorate"] is True
    assert run_cli("status", "--address", f"@{prefix}-{{service}}").returncode == 2
    served.run_command("down 1")
    assert run_cli("status", "--address", f"@{prefix}-{{service}}").returncode == 1


def test_console_can_start_and_stop_a_quorum_device(tmp_path: Path, prefix: str) -> None:
    conf = tmp_path / "corosync.conf"
    text = CONF.replace("wait_for_all: 1", "device {\n model: net\n votes: 2\n }")
    conf.write_text(text)
    with Served(tmp_path, "--prefix", prefix, "--config", str(conf)) as served:
        served.run_command("down 7")
        assert status(prefix)["quorate"] is False
        assert quorate(served.run_command("qdevice on 4")) == [True, None]
        shape = status(prefix)
        assert shape["quorate"] is True
        assert shape["qdevice"]["name"] == "simulated"
        assert quorate(served.run_command("qdevice off 4")) == [False, None]
        assert status(prefix)["qdevice"] is None
        assert "node 7 is down" in served.run_invalid_command("qdevice on 7")


def test_console_rejects_qdevice_if_none_is_configured(served: Served) -> None:
    for _ in range(2):
        assert "node 1: quorum.device.model is not set" in served.run_invalid_command("qdevice on 1")
    assert quorate(served.run_command("show")) == [True, True, True]


@pytest.mark.parametrize(("votes", "alone"), [(2, True), (3, False)])
def test_warns_if_device_has_too_many_votes(tmp_path: Path, prefix: str, votes: int, alone: bool) -> None:
    with Served(tmp_path, "--prefix", prefix, "--device", str(votes)) as served:
        assert quorate(served.run_command("show")) == [alone] * 3
        warning = "warning: the quorum device has 3 of 6 votes, so the nodes cannot reach quorum without it"
        advice = "give the device fewer votes than all the nodes combined"
        assert served.errors() == ("" if alone else f"{warning}; {advice}\n")


async def test_console_can_restart_an_unregistered_qdevice(tmp_path: Path, prefix: str) -> None:
    conf = tmp_path / "corosync.conf"
    conf.write_text(CONF.replace("wait_for_all: 1", "device {\n model: net\n votes: 2\n }"))
    with Served(tmp_path, "--prefix", prefix, "--config", str(conf)) as served:
        served.run_command("qdevice on 4")
        async with Votequorum.initialize(address=f"@{prefix}-{{service}}") as vq:
            await vq.qdevice_unregister("simulated")
        assert quorate(served.run_command("qdevice on 4")) == [True, True]
        assert status(prefix)["qdevice"]["name"] == "simulated"


INVALID_COMMANDS = {
    "fly 1": "unknown command 'fly'; type 'help' for a list of commands",
    "up": "missing node ids",
    "up 9": "no such node: 9; the nodes are 1, 2, 3",
    "down one": "invalid node id: 'one'",
    "split 1": "'split' takes PARTITION:NODE",
    "split a:1": "invalid partition number: 'a'",
    "join 0": "'join' takes two or more partitions",
    "join 0 5": "no such partition: 5",
    "qdevice maybe 1": "'qdevice' takes 'on' or 'off'",
    "qdevice on": "missing node ids",
    "\x1b[31m": "unknown command '\\x1b[31m'",
}


def test_invalid_command_changes_nothing(served: Served) -> None:
    before = served.run_command("show")
    for line, complaint in INVALID_COMMANDS.items():
        assert complaint.replace("\\\\", "\\") in served.run_invalid_command(line).replace("\\\\", "\\")
        assert served.run_command("show") == before


async def test_help_lists_every_command(capsys: pytest.CaptureFixture[str]) -> None:
    async with simulated_cluster(1) as cluster:
        console = Console(cluster)
        assert not console.run("Help")
    text = capsys.readouterr().out
    commands = console.completions([])
    assert "split" in commands
    assert [name for name in commands if not re.search(rf"^  {name}\b|\(alias.*\b{name}\b", text, re.M)] == []


def test_votes_changed_by_a_client_are_displayed(tmp_path: Path, prefix: str) -> None:
    conf = tmp_path / "corosync.conf"
    conf.write_text(CONF.replace("wait_for_all: 1", "device {\n model: net\n votes: 2\n }"))
    with Served(tmp_path, "--prefix", prefix, "--config", str(conf)) as served:
        served.run_command("down 7")

        def shown() -> str:
            return served.output().rstrip().splitlines()[-2]

        assert "NOT QUORATE  votes 2/5" in shown()
        with BlockingVotequorum.initialize(address=f"@{prefix}-{{service}}") as device:
            device.qdevice_register("mine")
            for vote, line in ((1, "quorate      votes 4/5"), (0, "NOT QUORATE  votes 2/5")):
                ring = status(prefix)["ring_id"]
                device.qdevice_poll("mine", vote, RingId(ring["nodeid"], ring["seq"]))
                eventually(lambda line=line: line in shown(), otherwise=served.output)  # type: ignore[misc]
        assert run_cli("setvotes", "4", "3", "--address", f"@{prefix}-{{service}}").returncode == 0
        eventually(lambda: "votes 3/" in shown(), otherwise=served.output)


async def test_killed_nodes_are_displayed_as_down(monkeypatch: pytest.MonkeyPatch) -> None:
    """A change within the minimum refresh interval must also be displayed."""
    monkeypatch.setattr("votequorum_ipc.cli.serve.display._MIN_REFRESH_INTERVAL", 0.3)
    screen = Screen()
    async with simulated_cluster(nodes=3) as cluster, trio.open_nursery() as nursery:
        nursery.start_soon(cluster.keep_time)
        display = Display(cluster, Console(cluster), cast("LineInput", screen))
        nursery.start_soon(display.watch)
        for nodeid in (2, 3):
            await trio.testing.wait_all_tasks_blocked()
            cluster.kill(nodeid)
            await eventually_async(lambda nodeid=nodeid: screen.lines[nodeid - 1].endswith("down"))  # type: ignore[misc]
        nursery.cancel_scope.cancel()


def test_cfgtool_reloads_config_file(host_for_serve: Host, tmp_path: Path) -> None:
    conf = tmp_path / "corosync.conf"
    conf.write_text(CONF)
    with Served(tmp_path, "--config", str(conf), host=host_for_serve) as served:
        assert "votes 3/3" in served.run_command("show")[0]
        conf.write_text(CONF.replace("quorum_votes: 2", "quorum_votes: 4"))
        done = host_for_serve.run(["corosync-cfgtool", "-R"])
        assert (done.returncode, done.stderr) == (0, "")
        eventually(lambda: "votes 5/5" in served.output(), otherwise=served.output)
        conf.write_text("nonsense\n")
        assert host_for_serve.run(["corosync-cfgtool", "-R"]).returncode != 0
        assert "votes 5/5" in served.run_command("show")[0]


class TerminalSession:
    """Runs the command on a pseudo-terminal and simulates a user typing."""

    def __init__(self, home: Path, *words: str) -> None:
        self._end, terminal = pty.openpty()
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), terminal)
        self._process = start(*words, more={"XDG_STATE_HOME": str(home), "TERM": "xterm"}, **streams)
        os.close(terminal)
        self._seen = ""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._process.kill()
        self._process.wait()
        os.close(self._end)

    def type(self, keys: str, *, until: str) -> None:
        """Press keys, and wait for the response."""
        self._seen = ""
        os.write(self._end, keys.encode())
        eventually(
            lambda: until in self._read(),
            otherwise=lambda: f"the terminal shows {until!r}; got {self._seen!r}",
        )

    def wait(self) -> int:
        return self._process.wait(DEADLINE)

    def _read(self) -> str:
        with contextlib.suppress(OSError):  # reading fails once the command has exited
            while select.select([self._end], [], [], 0)[0]:
                self._seen += os.read(self._end, 4096).decode()
        return self._seen


def test_prompt_has_tab_completion_and_history(tmp_path: Path, prefix: str) -> None:
    """The history is saved, so a second session can recall the commands of the first."""
    with TerminalSession(tmp_path, "serve", "--prefix", prefix) as typist:
        typist.type("", until="> ")
        typist.type("lea\t3\n", until="node 3  partition 0  down")
        typist.type("link do\t1 2\n", until="NOT QUORATE")
        typist.type("exit\n", until="")
        assert typist.wait() == 0
    with TerminalSession(tmp_path, "serve", "--prefix", prefix) as typist:
        typist.type("", until="> ")
        # Wait for the next prompt. If we sent Ctrl-D any earlier, the kernel would handle it instead of
        # readline.
        typist.type("\x1b[A\x1b[A\x1b[A\n", until="node 3  partition 0  down\r\n> ")
        typist.type("\x04", until="")
        assert typist.wait() == 0


@pytest.mark.parametrize(
    ("before", "words"),
    [
        ([], {"up", "heal", "device", "latency", "help", "leave", "link"}),
        (["link"], {"down", "up", "latency", "loss"}),
        (["device"], {"on", "off"}),
        (["down"], {"1", "2", "3"}),
        (["link", "down"], {"1", "2", "3"}),
        (["heal"], set[str]()),
    ],
)
async def test_console_completes_commands_and_arguments(before: list[str], words: set[str]) -> None:
    async with simulated_cluster(nodes=3) as cluster:
        found = Console(cluster).completions(before)
    assert words <= {*found}
    assert bool(words) is bool(found)


@pytest.mark.parametrize("word", ["exit", "quit", "q"])
def test_exit_leaves_no_shm_files(served: Served, word: str) -> None:
    pid = served.process.pid
    served.process.stdin.write(word + "\n")  # type: ignore[union-attr]
    served.process.stdin.flush()  # type: ignore[union-attr]
    assert served.wait() == 0
    assert not list(Path("/dev/shm").glob(f"qb-{pid}-*"))


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_exits_0_on_sigint_or_sigterm(served: Served, number: signal.Signals) -> None:
    served.process.send_signal(number)
    assert served.wait() == 0
    assert served.errors() == ""


def test_keeps_running_after_stdin_eof(served: Served, prefix: str) -> None:
    served.close_input()
    for _ in range(3):
        assert status(prefix)["quorate"] is True
    assert served.process.poll() is None


def test_duplicate_socket_prefix_is_rejected(served: Served, tmp_path: Path, prefix: str) -> None:
    """A second instance can run only with a different `--prefix`."""
    (tmp_path / "other").mkdir()
    with Served(tmp_path / "other", "--nodes", "1", "--prefix", f"{prefix}-b"):
        assert len(status(prefix)["members"]) == 3
        assert len(status(f"{prefix}-b")["members"]) == 1
    refused = run_cli("serve", "--prefix", prefix)
    assert refused.returncode == 1
    assert f"the abstract socket '{prefix}-votequorum' is in use: is corosync" in refused.stderr
    assert refused.stderr.endswith("serve --prefix NAME'\n")


@pytest.mark.parametrize("ipc", ["shm", "socket"])
def test_root_can_connect_to_non_root_server(host_for_serve: Host, tmp_path: Path, ipc: str) -> None:
    """Our client must be given the address with --address."""
    with Served(tmp_path, "--ipc", ipc, host=host_for_serve, uid=NOBODY):
        ours = on_host(host_for_serve, "status", "--address", "@{service}")
        assert (ours.returncode, ours.stderr) == (0, "")
        theirs = host_for_serve.run(["corosync-quorumtool", "-s"])
        assert (theirs.returncode, theirs.stderr) == (0, "")


def test_refuses_to_start_if_corosync_is_running(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config())
    refused = votequorum_ipc(daemon, "serve")
    assert refused.returncode == 1
    assert "the abstract socket 'votequorum' is in use: is corosync" in refused.stderr
    assert refused.stderr.endswith("serve --prefix NAME'\n")
    assert daemon.answers()


@pytest.mark.parametrize("ipc", ["shm", "socket"])
def test_quorumtool_output_is_same_as_on_corosync(
    start_daemon: StartDaemon, host_for_serve: Host, tmp_path: Path, ipc: str
) -> None:
    """`corosync-quorumtool` and `corosync-cmapctl` print the same for `serve` as for corosync."""
    config = Config(nodes=(Node(1),), transport=ipc, knet=True, device=Device(votes=1))  # type: ignore[arg-type]
    real = start_daemon(config)
    conf = tmp_path / "corosync.conf"
    conf.write_text(config.render(tmp_path))
    with Served(tmp_path, "--config", str(conf), host=host_for_serve) as served:
        assert "node 1: corosync's own names" in served.output()
        assert "not simulated: totem.crypto_cipher" in served.errors()
        for tool in (
            ["corosync-quorumtool", "-s"],
            ["corosync-quorumtool", "-l", "-p"],
            ["corosync-quorumtool", "-e", "1"],
            ["corosync-quorumtool", "-n", "1", "-v", "3"],
            ["corosync-quorumtool", "-s"],
            ["corosync-cmapctl", "-g", "quorum.provider"],
        ):
            here, there = (on.run(tool) for on in (host_for_serve, real.host))
            assert here.returncode == there.returncode
            assert comparable(here.stdout.encode()) == comparable(there.stdout.encode())
            assert here.stderr == there.stderr


@pytest.fixture
def host_for_serve(real_corosync: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    """A host without corosync, so the standard socket names are available."""
    host = Host(tmp_path_factory.mktemp("host"))
    try:
        yield host
    finally:
        host.close()


def test_config_file_is_applied(tmp_path: Path, prefix: str) -> None:
    """Settings that are not simulated are listed on stderr."""
    conf = tmp_path / "corosync.conf"
    conf.write_text(CONF)
    with Served(tmp_path, "--prefix", prefix, "--config", str(conf), "--node", "7") as served:
        assert served.errors() == "not simulated: totem.token\n"
        shape = status(prefix)
        assert shape["node_id"] == 7
        votes = [(member["name"], member["votes"]) for member in shape["members"]]
        assert votes == [("four", 2), ("seven", 1)]
        assert "WAIT_FOR_ALL" in shape["votequorum"]["flags"]


def test_warns_if_quorum_provider_is_not_set(tmp_path: Path, prefix: str) -> None:
    conf = tmp_path / "corosync.conf"
    conf.write_text(CONF.replace("provider: corosync_votequorum", ""))
    with Served(tmp_path, "--prefix", prefix, "--config", str(conf), "--node", "7") as served:
        warning, rest = served.errors().split("\n", 1)
        assert warning.startswith("warning: quorum.provider is not set, so votequorum is disabled")
        assert rest == "not simulated: totem.token\n"
        assert status(prefix)["provider"] is None


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        (("--nodes", "0"), "0 is not in the range"),
        (("--nodes", "3", "--node", "4"), "--node 4: no such node; the nodes are 1, 2, 3"),
        (("--config", "/no/such/file"), "does not exist"),
        (("--nodes", "3", "--config", "FILE"), "--config cannot be combined"),
        (("--device", "1", "--config", "FILE"), "--config cannot be combined"),
        (("--config", "BROKEN"), "line 1: Line is not opening or closing section or key value"),
        (("--config", "BINARY"), "the file contains NUL bytes"),
        (("--device", "0"), "0 is not in the range"),
    ],
)
def test_usage_errors_exit_64(tmp_path: Path, arguments: tuple[str, ...], complaint: str) -> None:
    (tmp_path / "FILE").write_text(CONF)
    (tmp_path / "BROKEN").write_text("nonsense\n")
    (tmp_path / "BINARY").write_bytes(b"\x89PNG\r\n\x1a\n\0\0\xff")
    paths = {name: str(tmp_path / name) for name in ("FILE", "BROKEN", "BINARY")}
    result = run_cli("serve", *(paths.get(argument, argument) for argument in arguments))
    assert result.returncode == 64
    assert complaint in " ".join(result.stderr.split())
