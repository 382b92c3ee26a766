"""The recipe for running a thread in `run_while_quorate`, as its guide prints it."""

import asyncio
import signal
import subprocess
import sys
import threading
from unittest import mock

import pytest

from harness.backends import settled
from harness.host import ROOT
from harness.markdown import code_blocks
from harness.waiting import DEADLINE, eventually_async
from tests.cli.command import ENVIRONMENT
from votequorum_ipc import run_while_quorate

pytestmark = pytest.mark.extended

PAGE = (ROOT / "docs" / "library" / "run-while-quorate.md").read_text()
[RECIPE] = [code for code in code_blocks(PAGE, "python") if "to_thread" in code]

MAIN = """
import sys
from votequorum_ipc import run_while_quorate
asyncio.run(run_while_quorate(work, address=sys.argv[1], stop_within=float(sys.argv[2])))
"""
STUBBORN_JOB = """
def job(stop):
    print("working")
    threading.Event().wait()
"""


def start(program, cluster, stop_within):
    argv = [sys.executable, "-u", "-c", program + MAIN, cluster.address(1), str(stop_within)]
    return subprocess.Popen(
        argv, env=ENVIRONMENT, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )


@pytest.mark.slow
def test_job_stops_without_quorum(threaded_cluster):
    with start(RECIPE, threaded_cluster, DEADLINE) as process:
        try:
            assert "working\n" in process.stdout
            threaded_cluster.partition({1}, {2, 3})
            assert any(line.startswith("waits: no quorum") for line in process.stdout)
            threaded_cluster.heal()
            assert "working\n" in process.stdout
        finally:
            process.kill()


@pytest.mark.slow
def test_stubborn_job_is_killed(threaded_cluster):
    with start(RECIPE + STUBBORN_JOB, threaded_cluster, 0.1) as process:
        try:
            assert "working\n" in process.stdout
            threaded_cluster.partition({1}, {2, 3})
            assert process.wait(DEADLINE) == -signal.SIGKILL
        finally:
            process.kill()


@pytest.mark.parametrize("cancel_all", [False, True])
def test_second_cancellation_waits_for_job(threaded_cluster, cancel_all):
    """`asyncio.run` cancels all tasks when it exits."""
    namespace = {}
    exec(RECIPE, namespace)
    started, stopping, may_exit = threading.Event(), threading.Event(), threading.Event()

    def slow_job(stop):
        started.set()
        stop.wait(DEADLINE)
        stopping.set()
        may_exit.wait(DEADLINE)

    async def main():
        namespace["job"] = slow_job
        work = run_while_quorate(namespace["work"], address=threaded_cluster.address(1), watchdog=False)
        service = asyncio.create_task(work)
        try:
            await eventually_async(started.is_set)
            threaded_cluster.partition({1}, {2, 3})
            await eventually_async(stopping.is_set)
            service.cancel()
            if cancel_all:
                for task in asyncio.all_tasks() - {asyncio.current_task(), service}:
                    task.cancel()
            await settled()
            assert not service.done()
        finally:
            may_exit.set()
        with pytest.raises(asyncio.CancelledError):
            await service

    asyncio.run(main())


@pytest.mark.parametrize("job_fails", [False, True])
def test_job_ends_during_cancellation(threaded_cluster, job_fails):
    """Ctrl-C cancels the service, and can also end the job by killing its child process."""
    namespace = {}
    exec(RECIPE, namespace)

    async def main():
        loop = asyncio.get_running_loop()
        # The test completes this future, because a thread can't be made to end in a given turn of the loop.
        job = loop.create_future()
        work = run_while_quorate(namespace["work"], address=threaded_cluster.address(1), watchdog=False)
        with mock.patch.object(loop, "run_in_executor", return_value=job) as run_in_executor:
            service = asyncio.create_task(work)
            await eventually_async(lambda: run_in_executor.called)
        service.cancel()
        if job_fails:
            job.set_exception(ChildProcessError())
        else:
            job.set_result(None)
        with pytest.raises(ChildProcessError if job_fails else asyncio.CancelledError):
            await service

    asyncio.run(main())
