"""The product works with the user's settings that tests/environment.py hides from the other tests."""

import json
import subprocess
import sys

import pytest

from harness.waiting import DEADLINE
from tests.cli.command import COMMAND, ENVIRONMENT, run_cli

CHECK_CLIENT = '''
import sys
from votequorum_ipc.fuzzing import check_client
from votequorum_ipc.strategies.cases import ServerScript

client = """
from votequorum_ipc.blocking import Quorum
with Quorum.initialize(address="@settings-{service}") as quorum:
    quorum.getquorate()
"""
script = ServerScript("socket", healthy=True)
command = [sys.executable, "-c", client]
check_client(command, script, address="@settings-{service}", exit_codes=[0], timeout=None)
'''


@pytest.fixture
def run(tmp_path):
    """Run a program with forced colors, a long TMPDIR and Latin-1 output, and return its stdout."""
    temporary_directory = tmp_path / ("long" * 30)
    temporary_directory.mkdir()
    settings = {
        "FORCE_COLOR": "1",
        "TMPDIR": str(temporary_directory),
        "PYTHONIOENCODING": "latin-1",
    }

    def run_program(*argv):
        done = subprocess.run(argv, env=ENVIRONMENT | settings, capture_output=True, encoding="latin-1")
        assert (done.returncode, done.stderr) == (0, "")
        return done.stdout

    return run_program


def query(cluster, command):
    return [command, "--timeout", str(DEADLINE), "--address", cluster.address(1)]


def test_demo(run):
    assert "quorate, with the device's vote" in run(*COMMAND, "demo", "--pace", "0")


def test_json_has_no_colors(run, threaded_cluster):
    assert json.loads(run(*COMMAND, *query(threaded_cluster, "status"), "--json"))["quorate"] is True


def test_health_line_is_unchanged(run, threaded_cluster):
    arguments = query(threaded_cluster, "health")
    assert run(*COMMAND, *arguments) == run_cli(*arguments).stdout


@pytest.mark.extended
def test_check_client(run):
    run(sys.executable, "-c", CHECK_CLIENT)
