"""Stopping processes that /proc hides.

Each test runs a program as pid 1 of a new pid namespace, where `kill(-1, 0)` detects any survivor.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from harness.skipping import NOBODY, skip_unavailable
from harness.waiting import DEADLINE
from tests.cli.command import ENVIRONMENT

pytestmark = [pytest.mark.sweep, pytest.mark.real_root, pytest.mark.slow]

FAMILY = Path(__file__).with_name("family.py")

PROGRAM = """
import contextlib, math, os, shlex, signal, sys, time, trio
from votequorum_ipc._process import procfs, supervised, supervisor
from votequorum_ipc._process.session import SessionCommand
from votequorum_ipc._process.supervised import SupervisedProcess
from votequorum_ipc._process.supervisor import Job

supervised._STOP_MARGIN = math.inf
command = [sys.executable, "-IS", *sys.argv[1:]]

def start(command, stop_within, cleanup=None):
    return SupervisedProcess(Job(command, os.environ, stop_within, cleanup), math.inf)

def wait_until_ready():
    while not os.path.exists("ready"):
        time.sleep(0.001)

{steps}

with contextlib.suppress(ProcessLookupError):
    os.kill(-1, 0)
    sys.exit("a process has survived")
"""

STOP = """
process = start(command, {stop_within})
wait_until_ready()
assert not trio.run(process.stop).stop_error
"""

WITHOUT_CHILDREN_FILES = "procfs._listed_children = lambda pid: []\n"

# Each chain is a list of arguments for family.py.
CHAINS = {
    "command": ["hidden"],
    "child": ["visible", "hidden"],
    "workers": ["hidden", "hidden", "hidden"],
    "visible worker": ["hidden", "visible"],
    "child in own group": ["visible", "hidden,group", "hidden"],
    "nested sessions": ["hidden", "hidden,session", "hidden,session"],
    "visible grandchild": ["hidden", "hidden", "visible,session"],
    "daemon": ["visible", "exits", "hidden,session", "hidden"],
}

all_chains = pytest.mark.parametrize("chain", CHAINS.values(), ids=CHAINS)
all_kernels = pytest.mark.parametrize(
    ("hidepid", "kernel"),
    [(2, ""), (1, ""), (2, WITHOUT_CHILDREN_FILES)],
    ids=["invisible", "noaccess", "no CONFIG_PROC_CHILDREN"],
)


@pytest.fixture
def run_hidden(tmp_path):
    """Runs steps of `PROGRAM` with `hidepid`. Returns the position in the chain for each SIGTERM, sorted."""

    def run(steps, chain, hidepid=2):
        # Both CAP_SYS_PTRACE and the group in `gid`, which is root by default, would reveal every process.
        mount = f'mount -t proc -o hidepid={hidepid},gid={NOBODY} proc /proc && exec "$@"'
        sandbox = ["unshare", "--pid", "--fork", "--kill-child", "--mount", "sh", "-c", mount, "sh"]
        sandbox += ["setpriv", "--bounding-set=-sys_ptrace", "--inh-caps=-sys_ptrace"]
        if subprocess.run([*sandbox, "true"], capture_output=True, check=False).returncode:
            skip_unavailable("cannot mount /proc with hidepid; run the tests as root, outside a container")
        argv = [*sandbox, sys.executable, "-c", PROGRAM.format(steps=steps), FAMILY, *chain]
        done = subprocess.run(
            argv, cwd=tmp_path, env=ENVIRONMENT, capture_output=True, text=True, timeout=DEADLINE, check=False
        )
        assert (done.returncode, done.stderr) == (0, "")
        return sorted(map(int, done.stdout.split()))

    return run


def stubborn(chain):
    return [f"{traits},stubborn" for traits in chain]


@all_kernels
@all_chains
def test_each_process_gets_one_sigterm(run_hidden, chain, hidepid, kernel):
    running = [position for position, traits in enumerate(chain) if traits != "exits"]
    assert run_hidden(kernel + STOP.format(stop_within="math.inf"), chain, hidepid) == running


@all_kernels
@all_chains
def test_stubborn_processes_are_killed(run_hidden, chain, hidepid, kernel):
    sigterms = run_hidden(kernel + STOP.format(stop_within=0.1), stubborn(chain), hidepid)
    assert len(sigterms) == len(set(sigterms))


@pytest.mark.parametrize("child", ["hidden", "visible,session"])
def test_orphan_gets_no_second_sigterm(run_hidden, child):
    sigterms = run_hidden(STOP.format(stop_within=0.3), ["hidden", f"{child},stubborn"])
    assert sigterms.count(1) <= 1


def test_cleanup_leaves_nothing_behind(run_hidden):
    steps = """
cleanup = shlex.join(command) + " & until test -e ready; do sleep 0.01; done"
assert not trio.run(start(["true"], math.inf, cleanup).wait).stop_error
"""
    assert run_hidden(steps, ["hidden", "hidden,session"]) == [0, 1]


def test_killed_supervisor_leaves_nothing_behind(run_hidden):
    """The command itself gets SIGKILL as its parent death signal."""
    steps = """
process = start(command, math.inf)
wait_until_ready()
os.kill(process._supervisor_pid, signal.SIGKILL)
assert trio.run(process.wait).stop_error == "the supervisor was killed"
process.stop_without_supervisor()
"""
    assert run_hidden(steps, ["hidden", "hidden", "hidden,session"]) == [1, 2]


def test_hung_supervisor_gets_no_extra_time(run_hidden):
    """The extra time is for a supervisor that has no children left."""
    steps = """
supervised._STOP_MARGIN = 0
supervised._HANDOVER_TIMEOUT = math.inf
process = start(command, 0.1)
wait_until_ready()
os.kill(process._supervisor_pid, signal.SIGSTOP)
assert trio.run(process.stop).stop_error == "the supervisor is not responding"
process.stop_without_supervisor()
"""
    assert run_hidden(steps, ["hidden,stubborn"]) in ([], [0])


def test_hook_leaves_its_session_empty(run_hidden):
    """The shell exits by itself, and leaves hidden processes in other process groups."""
    steps = """
supervisor._DETACH_TIMEOUT = 0
hook = SessionCommand(shlex.join(command) + " & until test -e ready; do sleep 0.01; done", shell=True)
assert trio.run(hook.run, math.inf, {}).succeeded
with contextlib.suppress(ChildProcessError):
    while True:
        os.wait()
"""
    run_hidden(steps, stubborn(["hidden,group", "hidden,group"]))
