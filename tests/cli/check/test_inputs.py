"""Tests for input files that give `check` nothing to analyze."""

from __future__ import annotations

import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.check.configurations import conf, run, write
from tests.cli.command import AS_NOBODY, ENVIRONMENT


@pytest.mark.extended
@pytest.mark.parametrize("words", [("check",), ("check", "--from")])
@pytest.mark.real_root
def test_unreadable_file_exits_1(words: tuple[str, ...]) -> None:
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        file = write(Path(directory), conf(3))
        file.chmod(0o600)
        command = [*AS_NOBODY, *words, str(file), *([str(file)] if "--from" in words else [])]
        done = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (1, f"votequorum-ipc check: {file}: Permission denied\n")


def test_unclosed_section_is_reported(tmp_path: Path) -> None:
    """The unclosed nodelist section swallows the quorum section, so there is no provider."""
    text = conf(3).replace("}\nquorum", "quorum") + "}\n"
    result = run(write(tmp_path, text))
    first, second = result.stderr.splitlines()
    assert result.exit_code == 1
    assert first.endswith("the nodelist section opened on line 5 is not closed before line 18")
    assert "every node is always quorate" in second


@pytest.mark.parametrize(("version", "status"), [("2.4.6", 64), ("2", 64), ("3", 0), ("3.0.0", 0)])
def test_version_before_3_is_rejected(version: str, status: int, tmp_path: Path) -> None:
    assert run("--for", version, write(tmp_path, conf(3))).exit_code == status
