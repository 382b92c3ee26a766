"""Test leak checks, reused handles, and the shrinking of slow or interrupted runs."""

import os
import subprocess
import sys
import types

import pytest
from hypothesis import Phase, given, seed, settings
from hypothesis import strategies as st

from fuzz import planted
from votequorum_ipc.fuzzing import ProgramFailed, attack, check_server, runs
from votequorum_ipc.fuzzing.server import running_server
from votequorum_ipc.strategies import ServerScript, fuzz_settings
from votequorum_ipc.strategies.cases import Connect, Send
from votequorum_ipc.wire import cmap, votequorum

NAME = f"runs-{os.getpid()}"


def test_leak_check_is_opt_in(c_server, tmp_path):
    server = planted.Program.load(planted.DIRECTORY / "tuning", "server").build(tmp_path)
    registrations = [Send(0, votequorum.QDEVICE_REGISTER.encode(name=name)) for name in "ab"]
    steps = (Connect(0, "votequorum"), *registrations)
    check_server([server, "none", NAME], f"@{NAME}", steps, check_leaks=True)
    check_server([server, "timer-leak", NAME], f"@{NAME}", steps)
    with pytest.raises(ProgramFailed, match=r"leaks with each attack: 1 x file descriptor \(timerfd\)"):
        check_server([server, "timer-leak", NAME], f"@{NAME}", steps, check_leaks=True, timeout=2)


@pytest.mark.parametrize("transport", ["shm", "socket"])
def test_fuzzer_can_advance_a_cmap_iterator(transport):
    """The fuzzer copies the iterator handle from the server's response into its next request."""
    start = Send(0, cmap.ITER_INIT.encode(prefix=""))
    advance = Send(0, cmap.ITER_NEXT.encode(iter_handle=99), reuse=("iter_handle",))
    with running_server(ServerScript(transport, healthy=True)) as server:
        assert attack(server.address, (Connect(0, "cmap"), start, advance), patience=30) == "served"
    [response] = [each for each in server.session.sent if each.layout is cmap.ITER_NEXT_RESPONSE]
    assert response.fields()["error"] == 1


@pytest.mark.parametrize("cases", [st.integers(0, 10**6), st.lists(st.text(), min_size=30)])
def test_hang_is_reported_within_a_minute(monkeypatch, cases):
    """In virtual time, a passing run takes 0.1 s and a hang takes the whole timeout."""
    clock = types.SimpleNamespace(now=0.0)
    monkeypatch.setattr(runs, "time", types.SimpleNamespace(monotonic=lambda: clock.now))
    hangs = []

    @seed(0)
    @settings(fuzz_settings, database=None, phases=[Phase.generate, Phase.shrink])
    @given(cases)
    def check(case):
        with runs.running("program", case, 15) as run:
            if case == 0 or (isinstance(case, list) and sum(map(bool, case)) < 20):
                clock.now += 0.1
                return
            hangs.append((clock.now, run.timeout))
            clock.now += run.timeout
            run.timed_out = True
            raise ProgramFailed

    with pytest.raises(ProgramFailed):
        check()
    assert clock.now - hangs[0][0] < 60
    assert hangs[0][1] == hangs[-1][1] == 15


INTERRUPTED = """
from hypothesis import given, settings, strategies as st
from votequorum_ipc.fuzzing.runs import running

failures = []

@settings(database=None, derandomize=True, report_multiple_bugs=False)
@given(st.integers(0, 10**6))
def check(case):
    with running("program", case, 1):
        if len(failures) == 3:
            print(min(map(len, failures)))
            raise KeyboardInterrupt
    if case > 1000:
        failures.append(str(case))
        raise AssertionError

check()
"""


def test_interrupt_prints_smallest_failing_case():
    done = subprocess.run([sys.executable, "-c", INTERRUPTED], capture_output=True, text=True, check=False)
    *_, heading, case = done.stderr.splitlines()
    assert "smallest failing case so far" in heading
    assert int(case) > 1000
    assert len(case) == int(done.stdout)
