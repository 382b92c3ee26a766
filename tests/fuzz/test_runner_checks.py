"""The runner reports a case that hangs, kills the process or stops the program under test."""

import contextlib
import mmap
import multiprocessing
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, rule

from fuzz import campaigns, checker
from fuzz.clock import Hangs
from fuzz.edges import EDGES, Edges
from fuzz.failures import Repetition, path_of, replay, store
from fuzz.runner import fuzz, run_examples
from fuzz.target import Gone, Target
from harness.waiting import hang

UNUSED_PID = 2**22 + 1
"""Linux limits pids to 2**22."""


def target_with(check, **options):
    session = SimpleNamespace(check=check)
    return Target("planted", "", st.just(7), lambda: contextlib.nullcontext(session), **options)


def test_hang_fails_replay(tmp_path, monkeypatch):
    monkeypatch.setattr(checker, "CASE_TIMEOUT", 0.01)
    name = store("planted", 7, "", Repetition(1, 1), tmp_path)
    result = replay(target_with(lambda case: hang()), name, tmp_path, times=1)
    assert isinstance(result.error, Hangs)


def test_case_of_dead_process_is_a_failure(tmp_path):
    def leave_case_behind(case):
        [file] = tmp_path.glob("planted/under_way.*")
        file.rename(file.with_suffix(f".{UNUSED_PID}"))

    assert not fuzz(target_with(leave_case_behind), minutes=1, cases=1, directory=tmp_path).failures
    [name] = fuzz(target_with(lambda case: None), minutes=1, cases=1, directory=tmp_path).failures
    text = path_of("planted", name, tmp_path).read_text()
    assert "The process died" in text
    assert text.endswith("CASE = 7\n")


def test_lost_program_is_a_failure(tmp_path):
    cases = []

    def lose_program(case):
        cases.append(case)
        raise Gone("the daemon has exited")

    [name] = fuzz(target_with(lose_program), minutes=1, directory=tmp_path).failures
    assert "the daemon has exited" in path_of("planted", name, tmp_path).read_text()
    assert cases == [7]


def test_guided_run_reports_failure(tmp_path):
    def fail(case):
        raise KeyError

    with mmap.mmap(-1, EDGES) as coverage:
        coverage[0] = 1
        session = SimpleNamespace(check=fail, edges=Edges(coverage))
        target = Target("planted", "", st.just(7), lambda: contextlib.nullcontext(session))
        assert fuzz(target, minutes=1, cases=5, directory=tmp_path, guided=True).failures


@pytest.mark.parametrize(("found", "status"), [("first, second", 0), ("first", 1)])
def test_campaign_fails_if_bug_is_missed(monkeypatch, found, status):
    @contextlib.contextmanager
    def run(name, minutes, seed):
        receiver, sender = multiprocessing.Pipe(duplex=False)
        with sender:
            sender.send(found)
        with receiver:
            yield receiver

    crash = SimpleNamespace(OUTCOME="crashes")
    monkeypatch.setattr(campaigns, "findings", lambda transport: {"first": crash, "second": crash})
    monkeypatch.setattr(campaigns, "_run", run)
    result = CliRunner().invoke(campaigns.main, ["corosync-shm"], catch_exceptions=False)
    assert result.exit_code == status


def test_failing_state_machine_fails_examples():
    class Broken(RuleBasedStateMachine):
        @rule()
        def step(self):
            raise KeyError

    target = target_with(lambda case: None, machine=lambda session, on_complete: Broken, shrinks=False)
    with pytest.raises(KeyError):
        run_examples(target, None, examples=5, seed_=0)
