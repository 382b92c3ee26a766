"""`monitor --exec`: a command runs for each change, and receives the state at the moment it starts."""

from __future__ import annotations

import contextlib
import http.server
import json
import os
import shlex
import shutil
import signal
import subprocess
import threading
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import trio

from harness.cluster import Cluster
from harness.config import Config
from harness.host import ROOT, Host
from harness.waiting import DEADLINE, eventually, eventually_async
from tests.cli.command import run_cli, start
from tests.cli.forkserver import Started
from tests.conftest import StartDaemon
from votequorum_ipc import QuorumView, cluster_status
from votequorum_ipc._process.session import Outcome, SessionCommand
from votequorum_ipc.cli.monitor import hook, monitor, watching
from votequorum_ipc.node._formatting.notices import Notice, notice
from votequorum_ipc.node.follow import Follower
from votequorum_ipc.testing import DeviceConfig, SimulatedCluster, simulated_cluster

EXAMPLES = ROOT / "examples" / "monitor"
LOG = 'echo "$QUORUM_CHANGE: $QUORUM_STATE" >> "$LOG"'
QUERY_TIMEOUT = 20.0


def example_command(name: str, *arguments: str) -> str:
    return shlex.join([str(EXAMPLES / name), *arguments])


@dataclass
class Recorded:
    """Records what monitor would have printed."""

    reports: list[Notice] = field(default_factory=list)
    outcomes: list[tuple[str, Outcome]] = field(default_factory=list)

    def show(self, reported: Notice) -> None:
        if reported.event == "exec":
            ran = reported.values
            outcome = Outcome(ran["command"], ran["succeeded"], ran["detail"])
            self.outcomes.append((ran["for"], outcome))
        else:
            self.reports.append(reported)


@contextlib.asynccontextmanager
async def monitoring(
    cluster: SimulatedCluster, text: str, *kinds: str, seconds: float = DEADLINE
) -> AsyncIterator[Recorded]:
    """Run `monitor` with a shell command against node 1, in the test's event loop.

    The block is entered once the initial state has been reported.
    """
    on = frozenset().union(*(hook.KINDS[kind] for kind in kinds or hook.KINDS))
    printer = Recorded()
    told = hook.Hook(SessionCommand(text, shell=True), on, seconds, report=printer.show)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(monitor, cluster.address(1), QUERY_TIMEOUT, printer.show, told)
        await eventually_async(lambda: printer.reports)
        yield printer
        nursery.cancel_scope.cancel()


@pytest.fixture
def log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The file that the commands write to, as `$LOG`."""
    path = tmp_path / "log"
    path.touch()
    monkeypatch.setenv("LOG", str(path))
    return path


async def logged(log: Path, *lines: str) -> None:
    """Wait until the log has exactly these lines."""
    await eventually_async(lambda: log.read_text().splitlines() == [*lines], otherwise=log.read_text)


async def test_hook_runs_for_every_event(log: Path) -> None:
    """The hook also runs when the monitor starts and when it stops."""
    async with simulated_cluster(nodes=3) as cluster:
        async with monitoring(cluster, LOG, "quorum", "membership"):
            await logged(log, "status: quorate")
            cluster.kill(2)
            await logged(log, "status: quorate", "membership: quorate")
            cluster.kill(3)
            lines = [
                "status: quorate",
                "membership: quorate",
                "membership: not quorate",
                "quorum: not quorate",
            ]
            await logged(log, *lines)
        assert log.read_text().splitlines() == [*lines, "stopped: unknown"]


async def test_quorum_hook_runs_when_daemon_is_lost(log: Path) -> None:
    async with simulated_cluster(nodes=3) as cluster, monitoring(cluster, LOG, "quorum"):
        await logged(log, "status: quorate")
        cluster.kill(1)
        await logged(log, "status: quorate", "lost: unknown")
        cluster.up(1)
        await logged(log, "status: quorate", "lost: unknown", "status: quorate")


async def test_quick_corosync_restart_is_reported() -> None:
    notices: list[Notice] = []
    async with simulated_cluster(nodes=3) as cluster, trio.open_nursery() as nursery:
        nursery.start_soon(watching.Watching(cluster.address(1), QUERY_TIMEOUT, notices.append).run)
        await eventually_async(lambda: notices)
        cluster.kill(1)
        cluster.up(1)
        await eventually_async(
            lambda: len(notices) >= 3, otherwise=lambda: f"three notices arrive; got {notices}"
        )
        nursery.cancel_scope.cancel()
    assert [notice.event for notice in notices[:3]] == ["status", "lost", "status"]


async def test_hook_reports_unknown_state_if_daemon_hangs(
    autojump_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    device = DeviceConfig(votes=1, timeout=100_000, sync_timeout=100_000)
    notices: list[Notice] = []
    async with simulated_cluster(nodes=3, device=device) as cluster:
        handle = await cluster.connect(1)
        await handle.qdevice_register("slow")
        await handle.qdevice_poll("slow", True, (await cluster_status(cluster.address(1))).ring_id)
        connect = Follower.connect

        async def connect_before_a_membership_change(*arguments: Any) -> Follower:
            follower = await connect(*arguments)
            cluster.kill(2)  # node 1 now waits for its device
            return follower

        monkeypatch.setattr(Follower, "connect", connect_before_a_membership_change)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watching.Watching(cluster.address(1), 1, notices.append).run)
            await eventually_async(lambda: notices)
            nursery.cancel_scope.cancel()
    assert notices[0].event == "unknown"


async def test_hook_is_told_how_many_changes_it_missed(log: Path) -> None:
    """The final command sees it in QUORUM_DROPPED."""
    asked = trio.Event()

    async def never() -> QuorumView:
        asked.set()
        await trio.sleep_forever()
        raise AssertionError

    command = SessionCommand(LOG.replace("$QUORUM_STATE", "$QUORUM_DROPPED"), shell=True)
    told = hook.Hook(command, hook.KINDS["quorum"], DEADLINE, Recorded().show)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(told.run, never)
        told.offer(notice("quorum", "no quorum", quorate=False))
        await asked.wait()
        nursery.cancel_scope.cancel()
    await told.stop()
    assert log.read_text().splitlines() == ["stopped: 1"]


async def test_hook_reports_unknown_state_without_votequorum(log: Path) -> None:
    async with simulated_cluster(nodes=1, provider="") as cluster, monitoring(cluster, LOG):
        await logged(log, "status: unknown")


BLOCKING_LOG = f'{LOG}; while [ ! -e "$LOG.go" ]; do sleep 0.01; done'


async def test_changes_are_queued_while_hook_runs(log: Path) -> None:
    """No change is lost, and each command sees the state at the time it starts."""
    async with simulated_cluster(nodes=3) as cluster, monitoring(cluster, BLOCKING_LOG, "quorum") as printer:
        await logged(log, "status: quorate")
        for _ in range(3):
            cluster.kill(2, 3)
            cluster.up(2, 3)
        cluster.kill(2, 3)
        await eventually_async(lambda: [r.event for r in printer.reports].count("quorum") == 7)
        assert log.read_text().splitlines() == ["status: quorate"]
        log.with_name("log.go").touch()
        # The node gained quorum three times while the command was blocked. The command runs for each change,
        # but always sees the current state, which is "not quorate".
        await logged(log, "status: quorate", *["quorum: not quorate"] * 7)
        await eventually_async(lambda: len(printer.outcomes) == 8)


async def test_full_queue_drops_oldest_changes(log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """QUORUM_DROPPED counts the dropped changes."""
    monkeypatch.setattr(hook, "QUEUE_LIMIT", 2)
    text = BLOCKING_LOG.replace("$QUORUM_STATE", "$QUORUM_DROPPED")
    async with simulated_cluster(nodes=3) as cluster, monitoring(cluster, text, "quorum") as printer:
        await logged(log, "status: 0")
        for _ in range(3):
            cluster.kill(2, 3)
            cluster.up(2, 3)
        await eventually_async(lambda: [r.event for r in printer.reports].count("quorum") == 6)
        log.with_name("log.go").touch()
        await logged(log, "status: 0", "quorum: 4", "quorum: 0")


@pytest.mark.usefixtures("no_supervisor_timeout")
async def test_hook_is_killed_on_timeout(log: Path) -> None:
    """The command for the next change still runs."""
    async with (
        simulated_cluster(nodes=3) as cluster,
        monitoring(cluster, f"{LOG}; exec sleep 1000", "quorum", seconds=0.05) as printer,
    ):
        cluster.kill(2, 3)
        await eventually_async(
            lambda: len(printer.outcomes) == 2,
            otherwise=lambda: f"the hook has two outcomes; got {printer.outcomes}",
        )
    assert [outcome.detail for _, outcome in printer.outcomes[:2]] == ["timed out and was killed"] * 2


async def test_exit_status_is_reported(log: Path) -> None:
    async with simulated_cluster(nodes=1) as cluster, monitoring(cluster, "exit 3", "quorum") as printer:
        await eventually_async(lambda: printer.outcomes)
    assert printer.outcomes[0] == ("status", Outcome("exit 3", False, "exit status 3"))


def links_of(printer: Recorded) -> list[bool]:
    """Return the `connected` value of each link change that was reported."""
    return [bool(told.values["connected"]) for told in printer.reports if told.event == "link"]


async def test_hook_gets_link_and_device_variables(log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watching, "LINK_SECONDS", 0.01)
    text = 'echo "$QUORUM_CHANGE $QUORUM_CHANGE_NODE_ID $QUORUM_CHANGE_LINK$QUORUM_CHANGE_FLAGS" >> "$LOG"'
    async with (
        simulated_cluster(nodes=3, device=DeviceConfig(votes=1)) as cluster,
        monitoring(cluster, text, "device", "link") as printer,
    ):
        # If monitor first sees a link before it is up, it reports the link once more at the start.
        cluster.link(1, 2, connected=False, one_way=True)
        await eventually_async(lambda: links_of(printer)[-1:] == [False], otherwise=log.read_text)
        await eventually_async(lambda: "link 2 0" in log.read_text(), otherwise=log.read_text)
        cluster.link(1, 2, connected=True, one_way=True)
        await eventually_async(lambda: links_of(printer)[-1:] == [True], otherwise=log.read_text)
        *_, down, up = (dict(told.values) for told in printer.reports if told.event == "link")
        device = await cluster.connect(1)
        await device.qdevice_register("witness")
        cluster.kill(3)
        await eventually_async(
            lambda: "qdevice 1 QDEVICE_REGISTERED" in log.read_text(), otherwise=log.read_text
        )
    assert down.pop("times_down") in (0, 1)  # 0 if monitor first polled the links afterwards
    assert down == {"node_id": 2, "name": "node2", "link": 0, "connected": False}
    assert (up["connected"], up["times_down"]) == (True, 0)


@pytest.mark.parametrize("memfd", ["available", "missing", "denied"])
async def test_hook_gets_json_on_stdin(log: Path, memfd: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def denied(name: str) -> int:
        raise PermissionError

    if memfd == "missing":
        monkeypatch.delattr(os, "memfd_create", raising=False)
    elif memfd == "denied":
        monkeypatch.setattr(os, "memfd_create", denied, raising=False)
    async with simulated_cluster(nodes=3) as cluster, monitoring(cluster, 'cat >> "$LOG"', "quorum"):
        await eventually_async(lambda: log.read_text().count("\n") == 1)
        cluster.kill(2, 3)
        await eventually_async(lambda: log.read_text().count("\n") == 2)
    lines = [json.loads(line) for line in log.read_text().splitlines()]
    assert [line["state"] for line in lines] == ["quorate", "not quorate", "unknown"]
    lost = lines[1]
    assert lost["change"].pop("time")
    assert lost["change"] == {"event": "quorum", "quorate": False}
    assert (lost["members"], lost["node_id"], lost["dropped"]) == ([1], 1, 0)
    assert lost["reason"] == "1 of 3 votes is present; 2 are needed; node2, node3 are missing"
    assert lines[0]["change"]["votequorum"]["total_votes"] == 3


@contextlib.asynccontextmanager
async def started(log: Path, **how: Any) -> AsyncIterator[tuple[Started, SimulatedCluster]]:
    """Start `monitor` in a subprocess. Once it has run its first command, yield it and its cluster."""
    async with simulated_cluster(nodes=1) as cluster:
        words = ("monitor", "--json", "--exec", LOG, "--shell", "--on", "quorum", "--patience", str(DEADLINE))
        with start(*words, "--address", cluster.address(1), more={"LOG": str(log)}, **how) as process:
            await logged(log, "status: quorate")
            yield process, cluster
            assert await trio.to_thread.run_sync(process.wait, DEADLINE) == 0
    assert log.read_text().splitlines()[-1] == "stopped: unknown"


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
async def test_hook_runs_before_exit_on_signal(log: Path, number: signal.Signals) -> None:
    async with started(log) as (process, _):
        process.send_signal(number)


async def test_monitor_exits_when_terminal_closes(log: Path) -> None:
    ours, its = os.openpty()
    async with started(log, stdin=its, has_terminal=True):
        os.close(its)
        os.close(ours)


async def test_monitor_survives_sighup_without_terminal(log: Path) -> None:
    async with started(log) as (process, cluster):
        process.send_signal(signal.SIGHUP)
        cluster.kill(1)
        await logged(log, "status: quorate", "lost: unknown")
        process.terminate()


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        (["--on", "quorum"], "--on and --shell require --exec"),
        (["--exec", "true", "--on", "weather"], "'weather' is not one of quorum, membership"),
        (["--exec", ""], "--exec: the command must not be empty"),
        (["--exec", "'"], "--exec: No closing quotation"),
    ],
)
def test_invalid_hook_options_are_usage_errors(
    arguments: list[str], complaint: str, unused_address: str
) -> None:
    result = run_cli("monitor", "--address", unused_address, *arguments)
    assert result.returncode == 64
    assert complaint in " ".join(result.stderr.split())


# --- the examples ---


def test_example_hook_holds_virtual_ip_while_quorate(start_daemon: StartDaemon, tmp_path: Path) -> None:
    daemon = start_daemon(Config())

    def has_address() -> bool:
        return "192.0.2.77/32" in daemon.run(["ip", "address", "show", "dev", "lo"], check=True).stdout

    example = example_command("floating-address", "192.0.2.77/32", "lo")
    words = ("monitor", "--on", "quorum,membership", "--exec", example)
    with (
        (tmp_path / "output").open("w") as output,
        start(*words, stdout=output, stderr=output, host=daemon.host) as process,
    ):
        eventually(has_address, otherwise=(tmp_path / "output").read_text)
        daemon.kill()
        eventually(lambda: not has_address(), otherwise=(tmp_path / "output").read_text)
        daemon.start()
        daemon.wait_ready()
        eventually(has_address, otherwise=(tmp_path / "output").read_text)
        process.terminate()
        assert process.wait(DEADLINE) == 0
        assert not has_address()


@pytest.mark.extended
@pytest.mark.parametrize("address", ["2001:DB8::A/64", "2001:0db8:0::1/64", "192.0.2.10/255.255.255.0"])
def test_example_hook_accepts_any_spelling(host: Host, address: str) -> None:
    """`ip` prints these addresses differently."""
    for state, expected in [("quorate", 1), ("quorate", 1), ("not quorate", 0), ("unknown", 0)]:
        variables = [f"QUORUM_STATE={state}", "QUORUM_MEMBERS=1", "QUORUM_NODE_ID=1"]
        host.run(["env", *variables, str(EXAMPLES / "floating-address"), address, "lo"], check=True)
        shown = host.run(["ip", "address", "show", "dev", "lo"], check=True).stdout
        assert shown.count("scope global") == expected


@pytest.mark.extended
def test_example_hook_survives_ipv6_overlap(cluster3: Cluster) -> None:
    """The address must be usable although the previous node still has it."""
    address = ["2001:db8::10/64", "dev", "eth0"]
    new, previous = cluster3[1], cluster3[2]
    previous.run(["ip", "address", "add", *address, "nodad"], check=True)
    try:
        variables = ["QUORUM_STATE=quorate", "QUORUM_MEMBERS=1 2", "QUORUM_NODE_ID=1"]
        new.run(["env", *variables, str(EXAMPLES / "floating-address"), address[0], "eth0"], check=True)
        assert address[0] in new.run(["ip", "address", "show", "-tentative"], check=True).stdout
    finally:
        for node in (new, previous):
            node.run(["ip", "address", "del", *address])


@pytest.fixture
def fake_ip(tmp_path: Path, log: Path) -> dict[str, str]:
    """Return an environment with a fake `ip` command that logs its arguments.

    For `ip ... show`, the fake prints the contents of `log.has`.
    """
    program = tmp_path / "bin" / "ip"
    program.parent.mkdir()
    program.write_text(
        '#!/bin/sh\ncase "$*" in\n*show*) [ ! -e "$LOG.broken" ] && cat "$LOG.has" ;;\n'
        '*) echo "$*" >> "$LOG" ;;\nesac\n'
    )
    program.chmod(0o755)
    return {**os.environ, "PATH": f"{program.parent}:{os.environ['PATH']}"}


@pytest.mark.parametrize(
    ("state", "members", "has", "done"),
    [
        ("quorate", "1 2 3", False, "address add"),
        ("quorate", "1 2 3", True, ""),
        ("quorate", "10 1", False, "address add"),
        ("quorate", "2 3", True, "address del"),
        ("not quorate", "1", True, "address del"),
        ("unknown", "", True, "address del"),
        ("", "1", True, "address del"),
        ("unknown", "", False, ""),
    ],
)
def test_example_hook_gives_virtual_ip_to_one_node(
    fake_ip: dict[str, str], log: Path, state: str, members: str, has: bool, done: str
) -> None:
    """Only the first node of a quorate partition holds the address."""
    log.with_name("log.has").write_text("2: eth0    inet 192.0.2.10/24 scope global eth0\n" if has else "")
    told = {"QUORUM_STATE": state, "QUORUM_MEMBERS": members, "QUORUM_NODE_ID": "1"}
    argv = [str(EXAMPLES / "floating-address"), "192.0.2.10/24", "eth0"]
    subprocess.run(argv, env={**fake_ip, **told}, check=True)
    assert log.read_text() == (f"{done} 192.0.2.10/24 dev eth0\n" if done else "")


def test_example_hook_drops_virtual_ip_if_ip_show_fails(fake_ip: dict[str, str], log: Path) -> None:
    """The address is removed even if `ip address show` fails."""
    log.with_name("log.broken").touch()
    told = {"QUORUM_STATE": "unknown", "QUORUM_MEMBERS": "", "QUORUM_NODE_ID": ""}
    argv = [str(EXAMPLES / "floating-address"), "192.0.2.10/24", "eth0"]
    assert subprocess.run(argv, env={**fake_ip, **told}, check=False).returncode == 1
    assert log.read_text() == "address del 192.0.2.10/24 dev eth0\n"


async def test_mail_example_reports_quorum_loss(
    log: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sendmail = tmp_path / "sendmail"
    sendmail.write_text('#!/bin/sh\n[ "$*" = "-t -oi" ] && cat >> "$LOG"\n')
    sendmail.chmod(0o755)
    monkeypatch.setenv("SENDMAIL", str(sendmail))

    def mail_of_the_loss() -> str:
        mails = log.read_text().split("To: root@example.org\n")
        return next((mail for mail in mails if "quorum lost" in mail and "Why: 1 of 3 votes" in mail), "")

    async with (
        simulated_cluster(nodes=3) as cluster,
        monitoring(cluster, example_command("mail", "root@example.org"), "quorum"),
    ):
        cluster.kill(2, 3)
        mail = await eventually_async(mail_of_the_loss, otherwise=log.read_text)
    head, _, body = mail.partition("\n\n")
    assert head.splitlines()[0].endswith("] quorum lost, activity blocked")
    assert "Quorum now: not quorate\nWhy: 1 of 3 votes is present; 2 are needed" in body
    assert max(map(len, log.read_bytes().splitlines())) <= 998  # RFC 5322, 2.1.1


@pytest.fixture
def received() -> Iterator[tuple[str, list[dict[str, Any]]]]:
    """Run an HTTP server, and yield its URL and a list that collects the posted requests.

    A path such as /404 selects the status of the response, and a query selects its Location header.
    """
    posted: list[dict[str, Any]] = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            posted.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            status, _, location = self.path[1:].partition("?")
            self.send_response(int(status or 204))
            if location == "https":
                location = f"https://{self.headers['Host']}{self.path}"
            if location:
                self.send_header("Location", location)
            self.end_headers()

        def log_message(self, *_: Any) -> None:
            pass

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}/", posted
        server.shutdown()
        thread.join()


@pytest.mark.extended
@pytest.mark.skipif(not shutil.which("curl"), reason="curl is not installed")
async def test_webhook_posts_each_change(received: tuple[str, list[dict[str, Any]]], log: Path) -> None:
    url, posted = received
    async with (
        simulated_cluster(nodes=3) as cluster,
        monitoring(cluster, example_command("webhook", url), "quorum") as printer,
    ):
        await eventually_async(lambda: len(posted) == 1)
        cluster.kill(2, 3)
        await eventually_async(
            lambda: len(posted) == 2,
            otherwise=lambda: f"the webhook is called twice; outcomes: {printer.outcomes}",
        )
    assert [each["state"] for each in posted] == ["quorate", "not quorate", "unknown"]


@pytest.mark.extended
@pytest.mark.skipif(not shutil.which("curl"), reason="curl is not installed")
@pytest.mark.parametrize(
    ("status", "code"), [(200, 0), (302, 0), (303, 0), (301, 1), (307, 1), (308, 1), (404, 22)]
)
def test_webhook_exit_status(received: tuple[str, list[dict[str, Any]]], status: int, code: int) -> None:
    url, _ = received
    result = subprocess.run([EXAMPLES / "webhook", f"{url}{status}"], input=b"{}", check=False)
    assert result.returncode == code


@pytest.mark.extended
@pytest.mark.skipif(not shutil.which("curl"), reason="curl is not installed")
@pytest.mark.parametrize(("path", "code"), [("302?https", 1), ("302?/thanks", 0), ("201?https", 0)])
def test_webhook_redirect_target(received: tuple[str, list[dict[str, Any]]], path: str, code: int) -> None:
    url, _ = received
    result = subprocess.run([EXAMPLES / "webhook", url + path], input=b"{}", check=False)
    assert result.returncode == code


@pytest.mark.extended
@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd is not installed")
def test_systemd_unit_is_valid(tmp_path: Path) -> None:
    unit = (ROOT / "contrib" / "votequorum-monitor@.service").read_text()
    copy = tmp_path / "votequorum-monitor@test.service"
    copy.write_text(unit.replace("votequorum-ipc monitor --exec", "/bin/true --exec"))
    done = subprocess.run(
        ["systemd-analyze", "verify", str(copy)], capture_output=True, text=True, check=False
    )
    assert done.stderr == ""
