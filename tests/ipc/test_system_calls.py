"""If any system call fails, the scenario must succeed or raise `CsError`, and must not leak anything.

This runs a sample of the cases; `make system-calls` runs all of them.
"""

from __future__ import annotations

import errno
import random
import subprocess
from collections.abc import Iterable

import pytest
import trio

from harness.daemon import Daemon
from harness.skipping import skip_unavailable
from harness.waiting import eventually_async
from tests.ipc.syscalls.scenarios import SCENARIOS
from tests.ipc.syscalls.sweep import Case, Outcome, Subject, cases, subject, verdict
from votequorum_ipc import Votequorum
from votequorum_ipc.cluster import DeviceConfig
from votequorum_ipc.daemon import TransportName
from votequorum_ipc.testing import simulated_cluster

pytestmark = pytest.mark.extended

SAMPLE = 2
"""Cases per scenario."""


@pytest.fixture(scope="module", autouse=True)
def _strace() -> None:
    """Skip or fail unless strace is installed and may trace."""
    try:
        subprocess.run(["strace", "-qq", "-o", "/dev/null", "true"], check=True, capture_output=True)
    except (OSError, subprocess.CalledProcessError) as error:
        skip_unavailable(f"strace cannot trace here: {error}")


async def run_sample(one: Subject, scenarios: Iterable[str], sample: int) -> list[Outcome]:
    """Run some cases of each scenario, and fail with a list of all violations."""
    outcomes, wrong = [], []
    for scenario in scenarios:
        every = cases(scenario, await one.trace(scenario))
        for case in random.Random(scenario).sample(every, sample):
            outcomes.append(await one.run(case))
            if text := verdict(case, outcomes[-1]):
                wrong.append(text)
    assert not wrong, "\n".join(wrong)
    return outcomes


@pytest.mark.parametrize("transport", ["shm", "socket"])
@pytest.mark.slow
async def test_client_handles_failed_syscalls_cleanly(transport: TransportName) -> None:
    async with (
        simulated_cluster(1, transport=transport, device=DeviceConfig(votes=1)) as cluster,
        subject(cluster.address(1)) as one,
    ):
        outcomes = await run_sample(one, SCENARIOS, SAMPLE)
    assert any(outcome.injected for outcome in outcomes)


async def test_client_handles_failed_syscalls_on_real_daemon(shm_daemon: Daemon) -> None:
    async with subject(command=shm_daemon.host.command([])) as one:
        outcomes = await run_sample(one, ["calls", "status", "watch"], SAMPLE)
    assert any(outcome.injected for outcome in outcomes)


@pytest.mark.slow
async def test_enobufs_from_sendto_raises_cs_error() -> None:
    async with simulated_cluster(1) as cluster, subject(cluster.address(1)) as one:
        for number in range(2, 5):
            outcome = await one.run(Case("calls", "sendto", "ENOBUFS", number))
            assert outcome.failures == ("CsError",), outcome
            assert "No buffer space available" in outcome.text


async def test_unsupported_ioctl_falls_back_to_polling(
    shm_daemon: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = 0

    def refuse(*_: object) -> bytes:
        nonlocal asked
        asked += 1
        raise OSError(errno.ENOTTY, "Inappropriate ioctl for device")

    monkeypatch.setattr("votequorum_ipc.ipc.transport.fcntl.ioctl", refuse)
    async with Votequorum.initialize() as handle, trio.open_nursery() as nursery:
        with shm_daemon.frozen():
            nursery.start_soon(handle.getinfo)
            await eventually_async(lambda: asked > 1, otherwise="ioctl is called more than once")


@pytest.mark.parametrize("transport", ["shm", "socket"])
@pytest.mark.slow
async def test_recv_or_epoll_failure_does_not_hang(transport: TransportName) -> None:
    async with simulated_cluster(1, transport=transport) as cluster, subject(cluster.address(1)) as one:
        every = cases("calls", await one.trace("calls"))
        chosen = {("recvfrom", "ENOMEM"), ("epoll_ctl", "ENOSPC")}
        outcomes = [
            await one.run(case) for case in every if (case.call, case.error) in chosen and case.number <= 4
        ]
    assert {failure for outcome in outcomes for failure in outcome.failures} <= {"CsError"}
    assert any(outcome.injected for outcome in outcomes)


def test_fault_injector_detects_leaks_and_bad_exceptions() -> None:
    case = Case("calls", "openat", "EMFILE", 1)
    good = Outcome(failures=("CsError",), text="", descriptors=0, mappings=0, injected=True)
    assert verdict(case, good) is None
    for bad in (("CsError", "OSError"), 0, 0), ((), 1, 0), ((), 0, 1):
        assert verdict(case, Outcome(bad[0], "", bad[1], bad[2], injected=True))
