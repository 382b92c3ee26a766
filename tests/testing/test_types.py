"""Type checkers, if they are installed, understand the proxy's methods and the stubs of messages."""

import re
import shutil
import subprocess
import sys

import pytest

PROGRAM = """\
from votequorum_ipc import wire
from votequorum_ipc.testing import simulated_cluster_in_thread
wire.votequorum.SETVOTES.encode(nodeid=2, votes=3)
with simulated_cluster_in_thread() as cluster:
    cluster.partition({1}, {2, 3})
    cluster.heal()
    cluster.kill("a mistake")
"""

OPTIONS = {
    "ty": ["--output-format", "concise", "--python"],
    "pyrefly": ["--preset", "default", "--output-format", "min-text", "--python-interpreter-path"],
}


@pytest.mark.extended
@pytest.mark.parametrize("checker", OPTIONS)
def test_checker_reports_only_the_mistake(checker, tmp_path):
    if shutil.which(checker) is None:
        pytest.skip(f"{checker} is not installed")
    (tmp_path / "program.py").write_text(PROGRAM)
    command = [checker, "check", *OPTIONS[checker], sys.executable, "program.py"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert re.findall(r"program\.py:(\d+)", done.stdout) == ["7"], done.stdout + done.stderr
