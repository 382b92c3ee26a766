"""Tests that `votequorum-ipc demo` runs unattended and prints the expected results."""

from __future__ import annotations

import re
import signal
import subprocess
from subprocess import PIPE

import pytest

from harness.waiting import DEADLINE

from .command import COMMAND, ENVIRONMENT, run_cli, start


@pytest.fixture(scope="module")
def output() -> str:
    result = run_cli("demo", "--pace", "0")
    assert (result.returncode, result.stderr) == (0, "")
    return result.stdout


def test_steps_appear_in_order(output: str) -> None:
    expected = [
        "getinfo()",
        "(True, 3, 2)",
        "trackstart()",
        "dispatch(",
        "members: (1, 2, 3)",
        "quorate: True",
        "size = 24",
        "members: (1,)",
        "quorate: False",
        "qdevice_register(",
        "qdevice_poll(",
    ]
    assert re.search(".*".join(map(re.escape, expected)), output, re.DOTALL)


def test_each_step_shows_votes_and_quorum(output: str) -> None:
    rows = re.findall(r"^    node \d +(?:.* (\d) of 3 votes, 2 needed +)?(\S.*)$", output, re.MULTILINE)
    assert [f"{votes} {verdict}".strip() for votes, verdict in rows] == [
        *["3 quorate", "3 quorate", "3 quorate"],
        *["1 NOT QUORATE", "2 quorate", "2 quorate"],
        *["2 quorate", "2 quorate", "down"],
        *["1 NOT QUORATE", "1 NOT QUORATE"],
        *["2 quorate, with the device's vote", "1 NOT QUORATE"],
    ]


def test_output_fits_80_columns(output: str) -> None:
    # The last line has the path of the interpreter.
    assert [line for line in output.splitlines()[:-1] if len(line) > 80] == []


def test_output_falls_back_to_ascii() -> None:
    """Symbols are replaced with ASCII characters, not with Unicode escape sequences."""
    environment = {**ENVIRONMENT, "PYTHONIOENCODING": "ascii"}
    output = subprocess.check_output([*COMMAND, "demo", "--pace", "0"], env=environment, timeout=DEADLINE)
    assert b"# + .   2 of 3 votes" in output
    assert b"\\u" not in output


def test_sigint_exits_0_quietly() -> None:
    with start("demo", "--pace", "60", stdout=PIPE, stderr=PIPE) as process:
        assert process.stdout
        assert process.stderr
        assert any("node 3" in line for line in process.stdout)
        process.send_signal(signal.SIGINT)
        assert (process.wait(DEADLINE), process.stderr.read()) == (0, "")
        assert "Events" not in process.stdout.read()
