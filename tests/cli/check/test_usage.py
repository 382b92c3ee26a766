"""Test that `check` uses or rejects each of its arguments."""

from __future__ import annotations

import shlex
from pathlib import Path

import click
import pytest

from tests.check.configurations import conf, run, write
from votequorum_ipc.cli.check import command, usage


@pytest.fixture(autouse=True)
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write(tmp_path, conf(2, "two_node: 1"), "a")
    write(tmp_path, conf(2, "two_node: 1"), "b")


def warnings(line: str) -> list[str]:
    result = run(*shlex.split(line))
    assert result.exit_code in (0, 2, 3), result.stderr
    return [text.removeprefix("votequorum-ipc check: warning: ") for text in result.stderr.splitlines()]


def usage_error(line: str) -> str:
    result = run(*shlex.split(line))
    assert result.exit_code == 64
    return result.stderr.splitlines()[-1].removeprefix("Error: ")


def test_table_lists_every_option() -> None:
    flags = {max(param.opts, key=len) for param in command.params if isinstance(param, click.Option)}
    assert set(usage.MODES_USING) == flags


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("a --from b", "--from cannot be used with --suggest"),
        ("a --together", "--together cannot be used with --suggest"),
        ("a --property no:rule", "--property cannot be used with --suggest"),
        ("a --accept stuck", "--accept cannot be used with --suggest"),
        ("a --nodes 3", "--nodes cannot be used with a FILE"),
        ("--nodes 2 --for 3.1.9", "--for cannot be used without a FILE"),
    ],
)
def test_suggest_rejects_unused_option(line: str, error: str) -> None:
    assert usage_error(f"--suggest any-node {line}") == error


def test_running_rejects_release(unused_address: str) -> None:
    result = run("--running", "--for", "main", "--address", unused_address)
    assert "--for cannot be used with --running" in result.stderr


@pytest.mark.parametrize(
    "line",
    [
        "a --for 3.1.9 --faults 1 --down 0.1 --site 1 --site 2 --accept stuck --seconds 9 --json",
        "a b --together --down 0.1 --site 1 --site 2 --replay 'split brain'",
        "a --from b --for 3.1.9 --faults 1 --operator --accept stuck --no-remedies --json",
        "a --suggest any-node --for 3.1.9 --seconds 9 --json",
    ],
)
def test_used_options_do_not_warn(line: str) -> None:
    assert warnings(line) == []


@pytest.mark.parametrize("flag", ["--replay", "--vqsim"])
def test_counterexample_needs_one_file(flag: str) -> None:
    assert "only one FILE" in usage_error(f"a b {flag} 'split brain'")


def test_device_option_needs_a_device(tmp_path: Path) -> None:
    write(tmp_path, conf(2, "device {", "model: custom", "}"), "device")
    assert "without a quorum device" in usage_error("a --device lms")
    assert warnings("a device --device lms --no-remedies") == []


def test_suggest_warns_about_node_votes(tmp_path: Path) -> None:
    write(tmp_path, conf(2).replace("nodeid: 1", "nodeid: 1\nquorum_votes: 2"), "heavy")
    [warning] = warnings("--suggest any-node heavy")
    assert "quorum_votes: 1" in warning


@pytest.mark.parametrize(
    "text", [conf(3), "# comment\n" * 10_000 + conf(3), "totem {\n"], ids=["valid", "long", "invalid"]
)
def test_html_spares_configuration(text: str, tmp_path: Path) -> None:
    file = write(tmp_path, text)
    assert run("--html", file, "b").exit_code == 64
    assert file.read_text() == text


@pytest.mark.parametrize("text", ["", "<html><pre>\nquorum {\n}</pre></html>"])
def test_html_replaces_earlier_report(text: str, tmp_path: Path) -> None:
    file = write(tmp_path, text, "report.conf")
    assert run("--no-remedies", "--html", file, "b").exit_code == 2
    assert "split brain" in file.read_text()
