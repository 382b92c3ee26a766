"""Tests how the long-running commands react to signals."""

import contextlib
import signal
import subprocess
import time

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from harness.waiting import DEADLINE
from tests.cli.command import COMMAND, ENVIRONMENT
from votequorum_ipc.cli.common import until_interrupted
from votequorum_ipc.testing import simulated_cluster_in_thread


@pytest.fixture
def address():
    with simulated_cluster_in_thread(nodes=2) as cluster:
        yield cluster.address(1)


@pytest.fixture
def restored_signals():
    """A command leaves its signals ignored, and the processes of later tests would inherit that."""
    handlers = {signum: signal.getsignal(signum) for signum in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM)}
    yield
    for signum, handler in handlers.items():
        signal.signal(signum, handler)


def signal_until_exit(arguments, signum):
    """Start a command, and wait for its first line. Then send a signal every millisecond until it exits.

    The command gets its own interpreter, because the fork server skips most of Python's shutdown.
    """
    with subprocess.Popen(
        [*COMMAND, *arguments], env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            assert process.stdout.readline(), process.stderr.read()
            deadline = time.monotonic() + DEADLINE
            while process.returncode is None and time.monotonic() < deadline:
                process.send_signal(signum)
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(0.001)
        finally:
            process.kill()
        return process.wait(), process.stderr.read()


def test_repeated_sigterm_keeps_failure_status(address):
    """systemd would count death by SIGTERM as a clean stop."""
    command = ["sh", "-c", "echo works; exec sleep 1000"]
    status, errors = signal_until_exit(
        ["run", "--address", address, "--cleanup", "exit 4", "--", *command], signal.SIGTERM
    )
    assert status == 125
    assert "the cleanup command failed: exit status 4" in errors


@pytest.mark.extended
@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "SIGINT"])
def test_repeated_signal_keeps_success_status(address, signum):
    status, errors = signal_until_exit(["monitor", "--address", address], signum)
    assert status == 0, errors


@pytest.mark.usefixtures("restored_signals")
async def test_second_signal_during_cleanup_is_ignored():
    """If it were delivered afterwards, it would kill the command before it reports a failed cleanup."""

    async def main():
        try:
            signal.raise_signal(signal.SIGTERM)
            await trio.sleep_forever()
        finally:
            with trio.CancelScope(shield=True):
                signal.raise_signal(signal.SIGTERM)
                await wait_all_tasks_blocked()

    signal.signal(signal.SIGTERM, lambda *_: pytest.fail("SIGTERM reached the previous handler"))
    await until_interrupted(main)
