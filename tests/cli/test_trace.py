"""Tests for `votequorum-ipc trace`, both live and replaying a recording."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Self

import pytest
import trio
from click.testing import CliRunner

from harness.skipping import skip_unavailable
from harness.waiting import eventually
from protocol_specs.conversations import DIRECTORY
from tests.trace.fake_connection import RESPONSE
from votequorum_ipc.blocking import Votequorum
from votequorum_ipc.cli.app import app
from votequorum_ipc.daemon import Service, open_server, simulation
from votequorum_ipc.daemon.services.votequorum import VotequorumService
from votequorum_ipc.fuzzing import conversations
from votequorum_ipc.ipc import connect
from votequorum_ipc.testing import simulated_cluster_in_thread
from votequorum_ipc.trace.messages import Client, Program, SeenCall, Trouble
from votequorum_ipc.trace.recording import Recorder
from votequorum_ipc.wire import cpg, votequorum

from .command import as_nobody, on_host, run_cli, start, votequorum_ipc


def replay_lines(name: str, *options: str) -> list[str]:
    """Replay a recording, and return the output lines without their timestamps."""
    result = CliRunner().invoke(app, ["trace", "--read", str(DIRECTORY / f"{name}.pcap.gz"), *options])
    assert result.exit_code == 0, result.output
    return [line[13:] for line in result.output.splitlines()]


def replay_json(name: str, *options: str) -> list[dict]:
    result = CliRunner().invoke(
        app, ["trace", "--json", "--read", str(DIRECTORY / f"{name}.pcap.gz"), *options]
    )
    return [json.loads(line) for line in result.output.splitlines()]


def record_calls(path: Path, durations: list[float], *problems: str, response: bytes = b"") -> Path:
    """Record one getinfo call per second, with these durations, followed by these problems."""
    client = Client(Program(7, "tool"), "votequorum")
    request = votequorum.GETINFO.encode(nodeid=1)
    recorder = Recorder(path)
    for second, seconds in enumerate(durations):
        recorder.add(
            SeenCall(1_000_000 + second, client, request, response, seconds, answer_omitted=not response)
        )
    for problem in problems:
        recorder.add(Trouble(1_000_000 + len(durations), client, problem))
    recorder.close()
    return path


def test_changes_option_shows_who_changed_what():
    introduction, change = replay_lines("quorumtool", "--changes")
    assert introduction.split(maxsplit=1)[1].startswith("+ corosync-quorumtool -e 1")
    assert "votequorum.setexpected(expected votes 1) = OK" in change


def test_repeated_calls_are_collapsed():
    """The counts add up to the number of calls."""
    lines = [line for line in replay_lines("cmapctl") if "cmap.iter_next" in line]
    counted = sum(int(line.split()[-2]) for line in lines if line.endswith(" more"))
    calls = [each for each in replay_json("cmapctl") if each.get("call") == "iter_next"]
    assert len(lines) < len(calls) == counted + len([line for line in lines if not line.endswith(" more")])


def test_replay_uses_recorded_times(tmp_path):
    """Every repeated call is counted."""
    record_calls(tmp_path / "file", [0, 0, 0, 0.5, 0])
    lines = CliRunner().invoke(app, ["trace", "--read", str(tmp_path / "file")]).output.splitlines()
    assert lines[-1].startswith(time.strftime("%H:%M:%S.000", time.localtime(1_000_004)))
    assert lines[-1].endswith("votequorum.getinfo: 3 more")
    assert lines[0].endswith("votequorum.getinfo(nodeid 1) = (not in this file)")


def test_errors_option_shows_only_failed_calls():
    found = replay_json("cmapctl", "--errors")
    assert {each["error"] for each in found} == {"NOT_EXIST"}
    assert {each["call"] for each in found} == {"get"}


def test_errors_option_shows_refused_clients(tmp_path):
    path = record_calls(tmp_path / "file", [0], "was refused")
    output = CliRunner().invoke(app, ["trace", "--errors", "--read", str(path)]).output
    assert "was refused" in output
    assert "getinfo" not in output


@pytest.mark.parametrize(
    ("option", "names"),
    [("--service", "services in the file: votequorum"), ("--client", "clients in the file: ")],
)
def test_replay_reports_unmatched_filter(tmp_path, option, names):
    path = record_calls(tmp_path / "file", [0])
    result = CliRunner().invoke(app, ["trace", "--read", str(path), option, "cmpa"])
    assert result.output.startswith(f"votequorum-ipc trace: no connection matches; {names}")
    assert result.exit_code == 0


def test_output_is_filtered_by_service_and_client():
    found = replay_json("pacemaker", "--service", "cpg", "--client", "pacemaker-attrd")
    assert {(each["program"], each["service"]) for each in found} == {("pacemaker-attrd", "cpg")}


@pytest.mark.parametrize("options", [["--changes"], ["--slow", "1"]])
def test_filter_needs_corosync_service(tmp_path, options):
    path = tmp_path / "file"
    Recorder(path).close()
    result = CliRunner().invoke(app, ["trace", "--read", str(path), "--service", "usbguard", *options])
    assert result.exit_code
    assert "only work with corosync's services" in result.output


def test_slow_option_hides_fast_calls(tmp_path):
    path = record_calls(
        tmp_path / "file", [0.1, 0.5, 0.4, 1], response=votequorum.GETINFO_RESPONSE.encode(**RESPONSE)
    )
    arguments = ["trace", "--json", "--slow", "0.5", "--read", str(path)]
    output = CliRunner().invoke(app, arguments, catch_exceptions=False).output
    assert [json.loads(line)["seconds"] for line in output.splitlines()] == [0.5, 1]


def test_summary_starts_with_most_frequent():
    result = CliRunner().invoke(app, ["trace", "--summary", "--read", str(DIRECTORY / "quorumtool.pcap.gz")])
    _, most_frequent, *_ = result.output.splitlines()
    gets = [each for each in replay_json("quorumtool") if each.get("call") == "get"]
    assert most_frequent.split() == [str(len(gets)), "0", "corosync-quorumtool", "cmap.get"]


def test_message_without_id_does_not_end_replay(tmp_path):
    client = Client(Program(7, "tool"), "votequorum")
    recorder = Recorder(tmp_path / "file")
    recorder.add(SeenCall(1, client, b"abc"), Trouble(2, client, "later"))
    recorder.close()
    result = CliRunner().invoke(app, ["trace", "--read", str(tmp_path / "file")])
    first, second = result.output.splitlines()
    assert first.endswith("unknown message = no answer")
    assert second.endswith("later")


def test_non_pcap_file_is_rejected(tmp_path):
    path = tmp_path / "file"
    path.write_text("text")
    result = CliRunner().invoke(app, ["trace", "--read", str(path)])
    assert (result.exit_code, result.output.count("\n")) == (1, 1)
    assert "not a pcap or pcapng file" in result.output


def test_overwriting_input_file_is_rejected(tmp_path):
    path = tmp_path / "file"
    Recorder(path).close()
    before = path.read_bytes()
    result = CliRunner().invoke(app, ["trace", "--read", str(path), "--write", str(path)])
    assert (result.exit_code, path.read_bytes()) == (64, before)


@pytest.fixture(scope="module")
def tshark_with_lua(tmp_path_factory):
    if not shutil.which("tshark"):
        skip_unavailable("tshark is not installed")
    script = tmp_path_factory.mktemp("lua") / "probe.lua"
    script.write_text('print("the script ran")')
    argv = ["tshark", "-X", f"lua_script:{script}", "-r", DIRECTORY / "quorumtool.pcap.gz", "-c", "1"]
    done = subprocess.run(argv, capture_output=True, text=True, check=True)
    if "the script ran" not in done.stdout:
        pytest.skip("this tshark does not run Lua scripts for this user")


@pytest.mark.extended
def test_wireshark_dissects_fields(tmp_path, tshark_with_lua):
    script = tmp_path / "corosync.lua"
    script.write_text(CliRunner().invoke(app, ["trace", "--dissector"]).output)
    fields = ["corosync.program", "corosync.votequorum.expected_votes", "corosync.votequorum.quorum"]
    chosen = 'corosync.message == "getinfo response"'
    argv = ["tshark", "-X", f"lua_script:{script}", "-r", DIRECTORY / "quorumtool.pcap.gz", "-Y", chosen]
    argv += ["-T", "fields", *(word for field in fields for word in ("-e", field))]
    done = subprocess.run(
        argv, capture_output=True, text=True, check=True, env={**os.environ, "HOME": str(tmp_path)}
    )
    assert set(done.stdout.splitlines()) == {"corosync-quorumtool\t1\t1"}
    assert "Lua" not in done.stderr


@pytest.mark.extended
def test_wireshark_dissects_large_message(tmp_path, tshark_with_lua):
    """The message exceeds Wireshark's packet size limit."""
    script = tmp_path / "corosync.lua"
    script.write_text(CliRunner().invoke(app, ["trace", "--dissector"]).output)
    recorder = Recorder(tmp_path / "file")
    for size in (300_000, 10):
        recorder.add(
            SeenCall(1, Client(Program(7, "a"), "cpg"), cpg.MCAST.encode(guarantee=2, message=bytes(size)))
        )
    recorder.close()
    argv = [
        "tshark",
        "-X",
        f"lua_script:{script}",
        "-r",
        tmp_path / "file",
        "-T",
        "fields",
        "-e",
        "_ws.col.Info",
    ]
    done = subprocess.run(
        argv, capture_output=True, text=True, check=True, env={**os.environ, "HOME": str(tmp_path)}
    )
    assert done.stdout.splitlines()[1:] == ["mcast request", "request, continued", "mcast request"]


@pytest.mark.extended
def test_wireshark_dissects_any_libqb_service(tmp_path, tshark_with_lua):
    script = tmp_path / "corosync.lua"
    script.write_text(CliRunner().invoke(app, ["trace", "--dissector"]).output)
    recorder = Recorder(tmp_path / "file")
    for service in ("usbguard", "a-long-service-name"):
        recorder.add(SeenCall(1, Client(Program(7, "a"), service), b"", bytes(24)))
    recorder.close()
    argv = ["tshark", "-X", f"lua_script:{script}", "-r", tmp_path / "file", "-T", "fields"]
    argv += ["-e", "corosync.service", "-e", "_ws.col.Info"]
    done = subprocess.run(
        argv, capture_output=True, text=True, check=True, env={**os.environ, "HOME": str(tmp_path)}
    )
    assert done.stdout.splitlines()[1:] == ["usbguard\tresponse, id 0", "a-long-service-name\tresponse, id 0"]


class Tracing:
    """A running `trace`, whose output goes to a file."""

    def __init__(self, directory, *options, **how) -> None:
        self.output = directory / "output"
        with self.output.open("wb") as output:
            self.process = start("trace", *options, stdout=output, stderr=output, **how)
        self.wait_for("press Ctrl-C to stop")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.process.kill()
        self.process.wait()

    def wait_for(self, text: str) -> str:
        """Wait for a line that contains `text`, and return it."""

        def found() -> str:
            assert self.process.poll() is None, self.output.read_text()
            return next((line for line in self.output.read_text().splitlines() if text in line), "")

        return eventually(found, otherwise=lambda: f"{text!r} in {self.output.read_text()}")

    def line_after(self, connect: Callable[[], object], text: str) -> str:
        """Call `connect`, which makes a new connection, and return the first line that contains `text`.

        On a busy machine, the tracer can miss a connection, and then reports it as refused. We retry only if
        it has reported that.
        """

        def traced() -> bool:
            misses = self.output.read_text().count("was refused")
            connect()

            def reported() -> bool:
                output = self.output.read_text()
                return text in output or output.count("was refused") > misses

            eventually(reported, otherwise=self.output.read_text)
            return text in self.output.read_text()

        eventually(traced, otherwise=self.output.read_text)
        return self.wait_for(text)

    def end(self) -> int:
        """Send SIGINT, and return the exit status."""
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(30)


def test_live_trace_matches_its_replay(shm_daemon, tmp_path):
    kept = tmp_path / "kept"
    with Tracing(tmp_path, "--write", str(kept), host=shm_daemon.host) as tracing:
        run_tool = partial(shm_daemon.host.run, ["corosync-quorumtool", "-e", "1"], check=True)
        line = tracing.line_after(run_tool, "setexpected")
        assert tracing.end() == 0
    again = CliRunner().invoke(app, ["trace", "--read", str(kept), "--changes"]).output
    assert line in again.splitlines()


def test_simulated_daemon_can_be_traced(tmp_path):
    with (
        simulated_cluster_in_thread(1) as cluster,
        Tracing(tmp_path, "--address", cluster.address(1)) as tracing,
        contextlib.ExitStack() as handles,
    ):

        def set_expected() -> None:
            handle = handles.enter_context(Votequorum.initialize(address=cluster.address(1)))
            handle.setexpected(1)

        assert f"[{os.getpid()}]" in tracing.line_after(set_expected, "setexpected")


class Echo(Service):
    def __init__(self, name: str) -> None:
        self.name = name

    def process(self, client, message):
        client.respond(message)


@pytest.mark.parametrize("prefix", ["", "mine-"])
async def test_non_corosync_service_can_be_recorded(tmp_path, prefix):
    """libqb names the rings after the socket, which differs from the service if the address has a prefix."""
    service = f"echo_service-{os.getpid()}"
    address = f"@{prefix}{{service}}"
    request = votequorum.SETVOTES.encode(nodeid=1, votes=1)
    kept = tmp_path / "kept"

    def trace(*options):
        return Tracing(tmp_path, "--service", service, "--address", address, *options)

    async with open_server() as server:
        server.listen(Echo(prefix + service), f"@{prefix}{service}")
        with await trio.to_thread.run_sync(trace, "--write", str(kept)) as tracing:
            async with connect(service, address=address) as connection:
                await connection.request(request)
                await trio.to_thread.run_sync(tracing.wait_for, f"{service}.response: id 2, 24 bytes")
            assert await trio.to_thread.run_sync(tracing.end) == 0

    [(first, second)] = conversations(kept)
    assert (first.service, second.data) == (service, request)
    lines = CliRunner().invoke(app, ["trace", "--read", str(kept), "--json"]).output.splitlines()
    messages = [(each["message"], each["data"]) for each in map(json.loads, lines) if "message" in each]
    assert messages == [("request", request.hex()), ("response", request.hex())]


async def test_tracing_two_servers_is_rejected(shm_daemon):
    with shm_daemon.namespace():
        async with open_server() as server:
            server.listen(Echo("echo"))
            options = ["--service", "cpg", "--service", "echo"]
            result = await trio.to_thread.run_sync(votequorum_ipc, shm_daemon, "trace", *options)
    assert result.returncode == 1
    assert "different processes" in result.stderr


def test_can_trace_daemon_with_only_one_service(tmp_path, monkeypatch):
    """With `--service`, the daemon does not have to offer the other services."""
    monkeypatch.setattr(simulation, "NODE_SERVICES", (VotequorumService,))
    with simulated_cluster_in_thread(1) as cluster:
        options = ["--address", cluster.address(1), "--service", "votequorum"]
        with Tracing(tmp_path, *options) as tracing:
            assert tracing.end() == 0


def test_existing_file_is_not_overwritten_on_error(host, tmp_path):
    kept = tmp_path / "kept"
    kept.write_text("before")
    result = on_host(host, "trace", "--write", str(kept))
    assert (result.returncode, result.stdout, kept.read_text()) == (1, "", "before")
    assert "corosync is not running" in result.stderr


def test_unwritable_output_file_is_reported(shm_daemon):
    result = votequorum_ipc(shm_daemon, "trace", "--write", "/nowhere/file")
    assert (result.returncode, result.stdout) == (1, "")
    assert result.stderr.endswith("No such file or directory: '/nowhere/file'\n")


def test_non_root_user_is_told_to_run_as_root(shm_daemon):
    result = as_nobody(shm_daemon, "trace")
    assert (result.returncode, result.stdout) == (1, "")
    assert "Run as root" in result.stderr


def test_socket_transport_is_not_supported(socket_daemon):
    """The error message suggests strace instead."""
    result = votequorum_ipc(socket_daemon, "trace")
    assert (result.returncode, result.stdout) == (1, "")
    assert "strace -xx" in result.stderr


def test_control_characters_are_escaped(tmp_path):
    path = tmp_path / "file"
    recorder = Recorder(path)
    recorder.add(Trouble(1, Client(Program(7, "a\x1b[2J", "b\nc"), ""), "was refused"))
    recorder.close()
    output = CliRunner().invoke(app, ["trace", "--read", str(path)]).output
    assert "a\\x1b[2J[7]" in output
    assert output.replace("\n", "").isprintable()
    assert output.count("\n") == 2


@pytest.mark.sweep
@pytest.mark.parametrize("options", ["--changes", "--slow 0.5 --json"])
def test_filtered_problems_go_to_stderr(tmp_path, options):
    """Each is reported once per program and kind."""
    recorder = Recorder(tmp_path / "file")
    for pid, name, text in [
        (7, "a", "2 unread"),
        (8, "a", "30 unread"),
        (8, "a", "was refused"),
        (9, "b", "2 unread"),
    ]:
        recorder.add(Trouble(1, Client(Program(pid, name), "quorum"), text))
    recorder.close()
    result = run_cli("trace", "--read", str(tmp_path / "file"), *options.split())
    assert (result.returncode, result.stdout) == (0, "")
    warnings = [line.partition("warning: ")[2] for line in result.stderr.splitlines()]
    assert warnings == ["a[7]: 2 unread", "a[8]: was refused", "b[9]: 2 unread"]


@pytest.mark.sweep
@pytest.mark.parametrize(("client", "warns"), [("corosync-cmapctl", True), ("1234", False)])
def test_client_filter_reports_unidentified_gap(tmp_path, client, warns):
    """A program that has exited has no name, but we still know its pid."""
    recorder = Recorder(tmp_path / "file")
    recorder.add(Trouble(1, Client(Program(7, "?"), ""), "was refused"))
    recorder.add(Trouble(1, Client(Program(8, "other"), ""), "was refused"))
    recorder.close()
    result = run_cli("trace", "--read", str(tmp_path / "file"), "--client", client)
    assert result.stdout == ""
    assert ("?[7]: was refused" in result.stderr) == warns
    assert "other[8]" not in result.stderr
