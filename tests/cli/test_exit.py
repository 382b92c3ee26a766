"""The command's fast exit loses no output."""

from __future__ import annotations

import subprocess

from harness.config import Config
from harness.waiting import DEADLINE

from .command import COMMAND, ENVIRONMENT

PROPERTY = """
log = open("log", "w")
log.write("loaded")

def anything(situation):
    return None
"""


def test_file_of_custom_property_is_flushed(tmp_path):
    (tmp_path / "mine.py").write_text(PROPERTY)
    (tmp_path / "corosync.conf").write_text(Config().render("/state"))
    command = [*COMMAND, "check", "corosync.conf", "--property", "mine:anything"]
    subprocess.run(command, cwd=tmp_path, env=ENVIRONMENT, timeout=DEADLINE, check=False)
    assert (tmp_path / "log").read_text() == "loaded"
