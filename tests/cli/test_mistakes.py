"""Warnings about repeated and ignored options, and about shell syntax without a shell."""

import re
import subprocess
import sys

import pytest

from votequorum_ipc.cli.app import app
from votequorum_ipc.cli.common.mistakes import warn_about_shell_syntax
from votequorum_ipc.trace.recording import Recorder

from .command import run_cli, start


@pytest.mark.parametrize(
    "line",
    [
        "a && b",
        "a||b",
        "a 'x' | b 'y'",
        "a; b",
        "a\nb",
        "a \\\nb",
        "a & b",
        "a >/dev/null",
        "a < file",
        "test $ROLE != standby",
        "test `role` != standby",
        'test "$(cat role)" != standby',
        'test "$QDEVICE_MEMBERS" != 2',
        'test ! -e "/run/off-${QDEVICE_NODE_ID}"',
    ],
)
def test_shell_syntax_warns(line, capfd):
    warn_about_shell_syntax(line)
    assert "without --shell" in capfd.readouterr().err


@pytest.mark.parametrize(
    "line",
    [
        "sh -c 'a && b $QUORUM_STATE'",
        'sh -c "a && b $QUORUM_STATE"',
        'sh -c "$HOME/check --quiet"',
        r'a "\"|" \;',
        "curl http://host/?a=1&b=2",
        "grep -q ^Primary$ role",
        "grep -F '$HOME' file",
        "\na\n",
        "sh -c 'a\nb'",
    ],
)
def test_plain_arguments_do_not_warn(line, capfd):
    warn_about_shell_syntax(line)
    assert capfd.readouterr().err == ""


@pytest.mark.sweep
@pytest.mark.parametrize("shell", [[], ["--shell"]], ids=["direct", "shell"])
@pytest.mark.parametrize("command", ["qdevice run --name disk", "monitor"])
def test_exec_warns_only_without_shell(command, shell, unused_address, tmp_path):
    words = [*command.split(), *shell, "--exec", "true && true", "--address", unused_address]
    environment = {"RUNTIME_DIRECTORY": str(tmp_path)}
    with start(*words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, more=environment) as process:
        process.stdout.readline()
        process.terminate()
        assert ("without --shell, '&&'" in process.stderr.read()) == (not shell)


@pytest.mark.parametrize(
    ("name", "option", "value"),
    [
        ("monitor", "--exec", "true"),
        ("monitor", "--on", "link"),
        ("run", "--lock", "name"),
        ("run", "--cleanup", "true"),
        ("exporter", "--listen", "127.0.0.1:1"),
        ("trace", "--read", "/dev/null"),
    ],
)
def test_repeated_option_warns(name, option, value, capfd):
    """The last value still wins, even if the first one is invalid."""

    def parse(*words):
        command = app.get_command(None, name)
        return command.make_context(name, [*words, "true"], allow_extra_args=True).params

    expected = parse(option, value)
    assert parse(option, value, option, value) == expected
    assert capfd.readouterr().err == ""
    assert parse(option, "other", option, value) == expected
    assert f"{option} is repeated" in capfd.readouterr().err


@pytest.mark.parametrize(
    ("line", "ignored"),
    [
        ("monitor", []),
        ("monitor --exec-timeout 30", ["--exec-timeout"]),
        ("monitor --exec true --on quorum,membership --exec-timeout 20", []),
        ("exporter", []),
        ("exporter --listen 127.0.0.1:1 --tls-cert file --tls-key file", []),
        ("exporter --textfile file --interval 5", []),
        ("exporter --textfile file --once", []),
        ("exporter --textfile file --listen 127.0.0.1:9664", ["--listen"]),
        ("exporter --textfile file --tls-cert file --tls-key file", ["--tls-cert", "--tls-key"]),
        ("exporter --once --listen 127.0.0.1:1 --interval 5", ["--listen", "--interval"]),
        ("exporter --interval 5", ["--interval"]),
    ],
)
def test_ignored_option_warns(line, ignored, unused_address, tmp_path, monkeypatch, capfd):
    """The command starts anyway."""
    name, *words = line.split()
    monkeypatch.chdir(tmp_path)
    (tmp_path / "file").touch()
    monkeypatch.setattr("votequorum_ipc.cli.exporter.Certificates", lambda *_: None)
    monkeypatch.setattr(f"votequorum_ipc.cli.{name}.run", lambda *_, **__: sys.exit("started"))
    with pytest.raises(SystemExit, match="started"):
        app.get_command(None, name).main([*words, "--address", unused_address])
    assert re.findall(r"(\S+) has no effect", capfd.readouterr().err) == ignored


def test_replay_warns_about_address(unused_address, tmp_path):
    path = tmp_path / "empty.pcap"
    Recorder(path).close()
    assert run_cli("trace", "--read", str(path)).stderr == ""
    result = run_cli("trace", "--read", str(path), "--address", unused_address)
    assert result.returncode == 0
    assert "--address has no effect with --read" in result.stderr
