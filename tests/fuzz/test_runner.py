"""Tests for the fuzz runner: time limits, and how failures are shrunk, stored, replayed and avoided."""

from __future__ import annotations

import ast
import contextlib
import json
import math
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hypothesis import assume
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, rule

from fuzz import checker, clock, failures, runner
from fuzz.failures import replay
from fuzz.known import FILE, signature
from fuzz.runner import Report, fuzz, run_examples
from fuzz.simulator import simulator_process
from fuzz.target import Target, load_target
from fuzz.targets.corosync import Corosync
from fuzz.targets.together import Together, TwoClients
from harness.waiting import hang
from tests.fuzz.command import run
from votequorum_ipc.strategies.steps import Connect, Send

SHORT_LIMIT = 0.02
"""A short time limit, in minutes (1.2 seconds). Tests that don't rely on the time limit use a full minute."""


class Bounded:
    """A session that fails for any number that is 1000 or greater."""

    def __init__(self) -> None:
        self.bound = 1000

    def check(self, case: int) -> None:
        if case >= self.bound:
            raise ValueError(f"{case} is too much")


class Learning(Bounded):
    """Like `Bounded`, but it remembers the numbers that have failed, so that the run can continue."""

    def __init__(self) -> None:
        super().__init__()
        self.known: set[int] = set()

    def unknown_part(self, case: int) -> int:
        return 0 if case in self.known else case

    def learn(self, case: int, until: float) -> tuple[int, str]:
        self.known.add(case)
        return case, f"from now on {case} is known"

    def label(self, case: int) -> str:
        return "known: it is large" if case >= self.bound else ""


class Passing:
    def check(self, case: int) -> None:
        assert case >= 0


class Measuring(Passing):
    def __init__(self) -> None:
        self.largest = 0

    def check(self, case: int) -> None:
        self.largest = max(self.largest, case)

    def summary(self) -> str:
        return f"the largest was {self.largest}"


def target(session: Callable[[], Any]) -> Target:
    return Target(
        "numbers", "Numbers are small.", st.integers(0, 10_000), lambda: contextlib.nullcontext(session())
    )


@pytest.fixture
def deadline(monkeypatch: pytest.MonkeyPatch) -> clock.Deadline:
    """The deadline of the next run. It passes when the test calls `expire`, regardless of `minutes`."""
    deadline = clock.Deadline()
    monkeypatch.setattr(runner, "Deadline", lambda seconds: deadline)
    return deadline


def expire(deadline: clock.Deadline) -> None:
    deadline.until = time.monotonic()
    deadline._arm()


def test_report_has_number_of_cases(tmp_path: Path) -> None:
    seen: list[int] = []
    report = fuzz(
        target(Passing),
        minutes=1,
        cases=100,
        directory=tmp_path,
        progress=lambda report: seen.append(report.cases),
    )
    assert report.failures == []
    assert seen == sorted(seen)
    assert report.cases == seen[-1] > 0
    assert report.rate > 0


def test_fuzz_target_can_add_text_to_report(tmp_path: Path) -> None:
    report = fuzz(target(Measuring), minutes=1, cases=100, directory=tmp_path)
    assert report.summary.startswith("the largest was ")
    assert report.summary != "the largest was 0"


def test_failure_is_shrunk_stored_and_replayed(tmp_path: Path) -> None:
    report = fuzz(target(Bounded), minutes=1, directory=tmp_path)
    [name] = report.failures
    text = failures.path_of("numbers", name, tmp_path).read_text()
    assert "ValueError: 1000 is too much" in text
    assert text.endswith("CASE = 1000\n")
    again = replay(target(Bounded), name, tmp_path)
    assert str(again.error) == "1000 is too much"
    assert (str(again.now), str(again.saved)) == ("5 of 5 times", "5 of 5 times")
    assert replay(target(Passing), name, tmp_path).error is None
    with pytest.raises(FileNotFoundError, match="no failure 'other' of numbers"):
        replay(target(Bounded), "other", tmp_path)


def test_failure_saved_in_old_format_is_replayed(tmp_path: Path) -> None:
    """A saved failure may still use `Event`, the former name of `SendEvent`."""
    path = failures.path_of("numbers", "old", tmp_path)
    path.parent.mkdir(parents=True)
    path.write_text(
        "from votequorum_ipc.fuzzing.cases import *\n\nCASE = len(repr(Event(message=b'')))+1000\n"
    )
    again = replay(target(Bounded), "old", tmp_path)
    assert "is too much" in str(again.error)
    assert str(again.saved) == "0 of 0 times"


def test_fuzzing_continues_after_failure(tmp_path: Path) -> None:
    """A session that can remember and avoid known failures finds several."""
    report = fuzz(target(Learning), minutes=1, cases=300, directory=tmp_path)
    assert len(report.failures) > 1
    text = failures.path_of("numbers", report.failures[0], tmp_path).read_text()
    assert text.startswith("# from now on 1000 is known\n")


def test_replay_ignores_the_list_of_suppressed_bugs(tmp_path: Path) -> None:
    report = fuzz(target(Learning), minutes=1, cases=100, directory=tmp_path)
    session = Learning()
    session.known.update(range(10_001))
    again = replay(target(lambda: session), report.failures[0], tmp_path)
    assert str(again.now) == "5 of 5 times"
    assert again.label == "known: it is large"


class Persistent(Learning):
    """Like `Learning`, but it saves the known failures for later runs."""

    def keep_in(self, directory: Path) -> None:
        self.file = directory / "known"
        if self.file.exists():
            self.known.update(map(int, self.file.read_text().split()))

    def learn(self, case: int, until: float) -> tuple[int, str]:
        learnt = super().learn(case, until)
        self.file.write_text(" ".join(map(str, self.known)))
        return learnt


def test_known_failures_saved_in_corpus(tmp_path: Path) -> None:
    def first_failure(corpus: str) -> str:
        report = fuzz(target(Persistent), minutes=1, directory=tmp_path / corpus, cases=20, first_seed=1)
        return failures.path_of("numbers", report.failures[0], tmp_path / corpus).read_text()

    assert first_failure("one").endswith("CASE = 1000\n")
    assert not first_failure("one").endswith("CASE = 1000\n")
    assert first_failure("another").endswith("CASE = 1000\n")


def test_known_failures_are_loaded_from_file(tmp_path: Path) -> None:
    case = (Connect(0, "votequorum"), Send(0, b"", posts=0))
    features = sorted(signature(case))
    (tmp_path / FILE).write_text(json.dumps([features]))
    no_daemon: Any = None
    session = Corosync(no_daemon)
    session.keep_in(tmp_path)
    assert session.label(case) == f"known: {' and '.join(features)}"
    assert session.unknown_part(case) != case


def test_concurrent_fuzzing_avoids_known_corosync_bugs(tmp_path: Path) -> None:
    connect = Connect(0, "votequorum")
    ask, stop = (Send(0, b"", about=f"votequorum {name} request") for name in ("getinfo", "trackstop"))
    (tmp_path / FILE).write_text(json.dumps([[ask.about, stop.about]]))
    no_nodes: Any = None
    session = TwoClients(no_nodes)
    session.keep_in(tmp_path)
    case = Together((connect, stop, ask), (connect, stop), "the network is cut")
    assert session.unknown_part(case) == Together((connect, stop), (connect, stop), "the network is cut")
    assert session.label(case) == "known: votequorum getinfo request and votequorum trackstop request"


class Flaky:
    """A session that fails every other time."""

    calls = 0

    def check(self, case: int) -> None:
        Flaky.calls += 1
        if case >= 1000 and Flaky.calls % 2:
            raise ValueError("not today")


def test_flaky_failure_reports_frequency(tmp_path: Path) -> None:
    [name] = fuzz(target(Flaky), minutes=1, directory=tmp_path).failures
    Flaky.calls = 0
    again = replay(target(Flaky), name, tmp_path, times=7)
    assert str(again.now) == "4 of 7 times"
    assert again.saved.times == 5
    assert again.saved.failed in (2, 3)


def test_time_limit_also_applies_while_shrinking(tmp_path: Path, deadline: clock.Deadline) -> None:
    class Dawdling(Learning):
        def learn(self, case: int, until: float) -> tuple[int, str]:
            expire(deadline)
            hang()

    report = fuzz(target(Dawdling), minutes=1, directory=tmp_path)
    [name] = report.failures
    text = failures.path_of("numbers", name, tmp_path).read_text()
    assert "The run reached its time limit before this case was shrunk or repeated." in text
    assert replay(target(Bounded), name, tmp_path).error is not None


@pytest.mark.extended
def test_time_limit_stops_fuzzer_if_setup_hangs(tmp_path: Path) -> None:
    report = fuzz(target(hang), minutes=SHORT_LIMIT, directory=tmp_path)
    assert (report.cases, report.failures) == (0, [])


def test_setup_cannot_suppress_the_time_limit(
    tmp_path: Path, deadline: clock.Deadline, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the target suppresses `OutOfTime`, a second alarm raises it again."""

    def start() -> Any:
        with contextlib.suppress(clock.OutOfTime):
            expire(deadline)
            hang()
        hang()

    monkeypatch.setattr(clock, "GRACE", 0.1)
    monkeypatch.setattr(clock, "CASE_TIMEOUT", 0.3)  # The delay of the second alarm.
    report = fuzz(target(start), minutes=1, directory=tmp_path)
    assert (report.cases, report.failures) == (0, [])


def test_fuzz_case_cannot_suppress_the_time_limit(
    tmp_path: Path, deadline: clock.Deadline, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If a case suppresses its own timeout and then `OutOfTime`, another alarm raises that again."""

    class Deaf(Passing):
        def check(self, case: int) -> None:
            with contextlib.suppress(clock.OutOfTime):
                with contextlib.suppress(clock.Hangs):
                    expire(deadline)
                    hang()
                hang()
            # Make the case's timeout expire again before the next alarm.
            deadline._case_until = time.monotonic()
            hang()

    monkeypatch.setattr(checker, "CASE_TIMEOUT", 0.3)
    monkeypatch.setattr(clock, "GRACE", 0.1)
    monkeypatch.setattr(clock, "CASE_TIMEOUT", 0.3)  # The delay of the repeated alarm.
    report = fuzz(target(Deaf), minutes=1, directory=tmp_path)
    assert (report.cases, report.failures) == (0, [])


def test_time_limit_does_not_hide_hang(
    tmp_path: Path, deadline: clock.Deadline, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By default, a run is no longer than the timeout of one case."""

    class Endless:
        def check(self, case: int) -> None:
            expire(deadline)
            hang()

    monkeypatch.setattr(checker, "CASE_TIMEOUT", clock.GRACE + 0.1)
    [name] = fuzz(target(Endless), minutes=1, directory=tmp_path).failures
    assert "Hangs: timed out" in failures.path_of("numbers", name, tmp_path).read_text()


class Finalizer:
    """Calls a function from `__del__`, where Python discards exceptions."""

    def __init__(self, function: Callable[[], object]) -> None:
        self.function = function

    def __del__(self) -> None:
        self.function()


@pytest.fixture
def unraisable(monkeypatch: pytest.MonkeyPatch) -> list[type[BaseException]]:
    """The types of the exceptions that Python would print as "Exception ignored in"."""
    types: list[type[BaseException]] = []
    monkeypatch.setattr(sys, "unraisablehook", lambda report: types.append(report.exc_type))
    return types


@pytest.mark.parametrize("expected", [clock.OutOfTime, clock.Hangs])
def test_time_limit_works_during_garbage_collection(expected, unraisable) -> None:
    """The alarm can also fire in a garbage collector callback, such as the one that hypothesis installs."""
    deadline = clock.Deadline()

    def fire_alarm() -> None:
        if expected is clock.Hangs:
            deadline._case_until = time.monotonic()
        signal.raise_signal(signal.SIGALRM)

    def run_case() -> None:
        Finalizer(fire_alarm)
        assert not unraisable
        while True:
            time.sleep(0.01)

    with pytest.raises(expected), deadline.enforced(), deadline.case(math.inf):
        run_case()


def test_exceptions_in_destructors_are_still_reported(unraisable) -> None:
    """The deadline suppresses only its own alarm in `__del__`, not other exceptions."""
    with clock.Deadline().enforced():
        Finalizer(lambda: 1 / 0)
    assert unraisable == [ZeroDivisionError]


def test_fuzzing_stops_after_max_cases(tmp_path: Path) -> None:
    assert fuzz(target(Passing), minutes=math.inf, cases=250, directory=tmp_path).cases == 250


def test_ctrl_c_returns_partial_report(tmp_path: Path) -> None:
    class Interrupted(Measuring):
        def check(self, case: int) -> None:
            super().check(case)
            if case >= 1000:
                raise KeyboardInterrupt

    report = fuzz(target(Interrupted), minutes=math.inf, directory=tmp_path)
    assert report.interrupted
    assert report.failures == []
    assert report.summary.startswith("the largest was ")


FATAL_TARGET = """
import os, sys
from hypothesis import strategies as st

CASES = st.integers(0, 10_000)


def check(case: int) -> None:
    if case >= 1000:
        os._exit(7)
"""


@pytest.mark.extended
def test_input_that_kills_the_fuzzer_is_saved(tmp_path: Path) -> None:
    """The next run reports the input as a failure."""
    own = tmp_path / "deadly.py"
    own.write_text(FATAL_TARGET)
    argv = [sys.executable, "-m", "fuzz", str(own), "--corpus", str(tmp_path)]
    first = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert first.returncode == 7, first.stderr
    own.write_text(FATAL_TARGET.replace("os._exit(7)", "pass"))
    second = run(str(own), "--corpus", str(tmp_path), "--cases", "1")
    assert second.exit_code == 1, second.stderr
    [line] = [line for line in second.stdout.splitlines() if line.startswith("failed: ")]
    text = Path(line.removeprefix("failed: ")).read_text()
    assert "The process died while checking this case" in text
    assert int(text.rpartition("CASE = ")[2]) >= 1000


def test_two_fuzz_runs_can_share_a_directory(tmp_path: Path) -> None:
    """The in-progress file of another fuzz run only counts as a crash once that process has exited."""
    directory = tmp_path / "numbers"
    directory.mkdir()
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as other:
        file = directory / f"under_way.{other.pid}"
        file.write_text("7\n")
        assert fuzz(target(Passing), minutes=math.inf, cases=1, directory=tmp_path).failures == []
        assert file.exists()
        other.communicate(b"\n")
    assert len(fuzz(target(Passing), minutes=math.inf, cases=1, directory=tmp_path).failures) == 1
    assert not file.exists()


def test_hang_is_reported_as_failure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class Endless:
        def check(self, case: int) -> None:
            if case >= 100:
                hang()

    monkeypatch.setattr(checker, "CASE_TIMEOUT", 0.05)
    monkeypatch.setattr(checker, "SHRINK_TIMEOUT", 0.5)
    report = fuzz(target(Endless), minutes=1, directory=tmp_path)
    [name] = report.failures
    assert "Hangs: timed out after 0.05 seconds" in failures.path_of("numbers", name, tmp_path).read_text()


def test_same_seed_gives_same_cases() -> None:
    class Recording:
        def __init__(self) -> None:
            self.cases: list[int] = []

        def check(self, case: int) -> None:
            self.cases.append(case)

    recordings = [Recording(), Recording(), Recording()]
    for recording, seed in zip(recordings, (1, 1, 2), strict=True):
        run_examples(target(Recording), recording, 30, seed)
    assert recordings[0].cases == recordings[1].cases != recordings[2].cases


def machine(session: Bounded, ended: Callable[[Any], None]) -> type[RuleBasedStateMachine]:
    class Machine(RuleBasedStateMachine):
        def __init__(self) -> None:
            super().__init__()
            self.steps: list[int] = []

        @rule(number=st.integers(0, 10_000))
        def add(self, number: int) -> None:
            self.steps.append(number)
            session.check(number)

        def teardown(self) -> None:
            ended(tuple(self.steps))

    return Machine


def test_failing_state_machine_case_is_saved(tmp_path: Path) -> None:
    whole = Target(
        "steps",
        "Numbers are small.",
        st.nothing(),
        lambda: contextlib.nullcontext(Bounded()),
        machine=machine,
    )
    report = fuzz(whole, minutes=1, directory=tmp_path)
    [name] = report.failures
    assert failures.path_of("steps", name, tmp_path).read_text().endswith("CASE = (1000,)\n")


def interrupt() -> None:
    """Fire the alarm for the run's time limit."""
    signal.raise_signal(signal.SIGALRM)


def interrupt_and_fail_cleanup() -> None:
    try:
        interrupt()
    finally:
        raise RuntimeError("the connection is half closed")


def hooked_machine(hook: Callable[[str, list[int]], None]) -> Target:
    """Return a target whose state machine calls `hook` with each phase of a case and the steps so far."""

    def factory(session: Passing, on_complete: Callable[[Any], None]) -> type[RuleBasedStateMachine]:
        class Machine(RuleBasedStateMachine):
            def __init__(self) -> None:
                super().__init__()
                self.steps: list[int] = []
                hook("start", self.steps)

            @rule(number=st.integers(0, 10_000))
            def add(self, number: int) -> None:
                self.steps.append(number)
                hook("step", self.steps)

            def teardown(self) -> None:
                on_complete(tuple(self.steps))
                hook("teardown", self.steps)

        return Machine

    return replace(target(Passing), machine=factory)


@pytest.mark.parametrize("alarm", [interrupt, interrupt_and_fail_cleanup])
@pytest.mark.parametrize("interrupted", ["start", "step", "teardown"])
def test_time_limit_is_no_state_machine_failure(interrupted, alarm, tmp_path: Path) -> None:
    """The second case is rejected, which is no failure either."""
    phases = []

    def hook(phase: str, steps: list[int]) -> None:
        phases.append(phase)
        if phase == "step":
            assume(phases.count("start") != 2)
        if phase == interrupted and phases.count("start") == 4:
            alarm()

    report = fuzz(hooked_machine(hook), minutes=1, directory=tmp_path, first_seed=1)
    assert report.failures == []
    assert phases.count("start") == 4


@pytest.mark.parametrize("failing", ["step", "teardown"])
@pytest.mark.parametrize("interrupted", ["start", "step", "teardown"])
def test_time_limit_keeps_state_machine_failure(interrupted, failing, tmp_path: Path) -> None:
    failed: list[int] = []

    def hook(phase: str, steps: list[int]) -> None:
        if failed:
            if phase == interrupted:
                interrupt()
        elif phase == failing and sum(steps) >= 1000:
            failed.extend(steps)
            raise ValueError("too much")

    [name] = fuzz(hooked_machine(hook), minutes=1, directory=tmp_path, first_seed=1).failures
    text = failures.path_of("numbers", name, tmp_path).read_text()
    assert "ValueError: too much" in text
    assert "reached its time limit" in text
    assert ast.literal_eval(text.rpartition("CASE = ")[2]) == tuple(failed)


def test_error_caused_by_time_limit_is_no_failure(tmp_path: Path) -> None:
    class Interrupted:
        def check(self, case: int) -> None:
            interrupt_and_fail_cleanup()

    report = fuzz(target(Interrupted), minutes=1, directory=tmp_path)
    assert (report.cases, report.failures) == (0, [])


# --- the command ---


@pytest.fixture
def only_numbers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fuzz.target.find_targets", lambda: {"numbers": target(Bounded)})


def test_cli_lists_targets(only_numbers: None) -> None:
    result = run()
    assert result.exit_code == 0
    assert result.output == "numbers\n    Numbers are small.\n"


def test_cli_reports_and_replays_failure(only_numbers: None, tmp_path: Path) -> None:
    result = run("numbers", "--minutes", "1", "--seed", "5", "--corpus", str(tmp_path))
    assert result.exit_code == 1
    assert "numbers, seed 5" in result.stderr
    [line] = [line for line in result.stdout.splitlines() if line.startswith("failed: ")]
    path = Path(line.removeprefix("failed: "))
    assert path.read_text().endswith("CASE = 1000\n")
    again = run("numbers", "--replay", path.stem, "--corpus", str(tmp_path))
    assert again.exit_code == 1
    assert again.output == (
        f"{path.stem} fails 5 of 5 times (originally failed 5 of 5 times): ValueError: 1000 is too much\n"
    )


def test_cli_replays_path_or_file_name(only_numbers: None, tmp_path: Path) -> None:
    """A path needs no `--corpus`."""
    name = failures.store("numbers", 1000, "too much", failures.Repetition(5, 5), tmp_path)
    path = failures.path_of("numbers", name, tmp_path)
    for arguments in [(str(path),), (path.name, "--corpus", str(tmp_path))]:
        result = run("numbers", "--replay", *arguments)
        assert result.exit_code == 1
        assert result.output.endswith("ValueError: 1000 is too much\n")


def test_cli_rejects_path_of_other_target(only_numbers: None, tmp_path: Path) -> None:
    """That case could pass here, so the bug would look fixed."""
    name = failures.store("other", 1, "too little", failures.Repetition(5, 5), tmp_path)
    for path in [failures.path_of("other", name, tmp_path), failures.path_of("numbers", name, tmp_path)]:
        result = run("numbers", "--replay", str(path))
        assert result.exit_code == 64
        assert f"{path} is not a stored failure of numbers" in result.output


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        (("no-such",), "unknown target 'no-such'; expected a .py file or one of numbers"),
        (("numbers", "--replay", "none"), "no failure 'none' of numbers"),
        (("numbers", "--minutes", "0"), "Invalid value for '--minutes'"),
    ],
)
def test_usage_error_exits_64(only_numbers: None, arguments: tuple[str, ...], complaint: str) -> None:
    result = run(*arguments)
    assert result.exit_code == 64
    assert complaint in result.stderr


def test_missing_corosync_exits_64(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    result = run("corosync-shm", "--cases", "1")
    assert result.exit_code == 64
    assert "corosync-shm needs a real corosync; run tools/install-test-deps as root" in result.stderr


@pytest.mark.extended
def test_fuzzing_an_existing_daemon_prints_warning(tmp_path: Path) -> None:
    with simulator_process("shm", tmp_path) as daemon:
        result = run("--address", daemon.address, "--cases", "1", "--corpus", str(tmp_path))
    assert result.exit_code == 0
    assert result.stderr.startswith(
        f"attacking the daemon at {daemon.address}: the fuzzer will send invalid messages"
    )


def test_fuzzer_exits_64_if_server_is_unreachable() -> None:
    result = run("--address", "@nobody-{service}")
    assert (result.exit_code, "nothing is listening at @nobody-" in result.stderr) == (64, True)


OWN_TARGET = """
\"\"\"Numbers stay below 1000.\"\"\"

from dataclasses import dataclass

from hypothesis import strategies as st


@dataclass(frozen=True)
class Number:
    value: int


CASES = st.builds(Number, st.integers(0, 10_000))


def check(case: Number) -> None:
    assert case.value < 1000
"""


def test_fuzz_target_can_be_loaded_from_file(tmp_path: Path) -> None:
    own = tmp_path / "my_target.py"
    own.write_text(OWN_TARGET)
    arguments = (str(own), "--corpus", str(tmp_path))
    result = run(*arguments, "--minutes", "1")
    assert result.exit_code == 1, result.output
    [line] = [line for line in result.stdout.splitlines() if line.startswith("failed: ")]
    path = Path(line.removeprefix("failed: "))
    assert path.parent == tmp_path / "my_target" / "failures"
    assert path.read_text().endswith("CASE = Number(value=1000)\n")
    again = run(*arguments, "--replay", path.stem)
    assert again.exit_code == 1, again.output


def test_edited_target_is_read_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Python would reuse cached bytecode, because the file keeps its size and modification time."""
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    own = tmp_path / "edited.py"
    for limit, exit_code in [("99999", 0), ("-1000", 1)]:
        own.write_text(OWN_TARGET.replace("< 1000", f"< {limit}"))
        os.utime(own, (1e9, 1e9))
        result = run(str(own), "--corpus", str(tmp_path), "--cases", "1")
        assert result.exit_code == exit_code, result.output


def test_target_finds_itself_in_argv(tmp_path: Path) -> None:
    own = tmp_path / "script.py"
    own.write_text(f"{OWN_TARGET}\nimport sys\nassert sys.argv[0] == __file__\n")
    before = list(sys.argv)
    assert load_target(own).name == "script"
    assert sys.argv == before


def test_target_must_define_check_function(tmp_path: Path) -> None:
    own = tmp_path / "half.py"
    own.write_text("CASES = None\n")
    result = run(str(own))
    assert result.exit_code == 64
    assert "does not define check" in result.stderr


def test_report_computes_cases_per_second() -> None:
    assert Report("numbers", cases=10, seconds=4.0).rate == 2.5
    assert Report("numbers").rate == 0.0
