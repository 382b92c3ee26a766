"""Run every fuzz target for a small number of cases, once with a fixed seed and once with a random seed."""

from __future__ import annotations

import itertools
import random
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from fuzz.failures import path_of, replay
from fuzz.runner import Report, fuzz, run_examples
from fuzz.simulator import simulator_process
from fuzz.target import Session, Target, find_targets
from fuzz.targets.corosync import Corosync, CorosyncFailed, failure_of
from fuzz.targets.differential import MAX_VOTES, Disagreement
from fuzz.targets.hostile_client import target_at
from votequorum_ipc.strategies.calls import Call

TARGETS = find_targets()
FIXED_SEED = 20261122


@pytest.fixture(params=TARGETS)
def target(request: pytest.FixtureRequest) -> Target:
    found = TARGETS[request.param]
    if found.needs_corosync:
        request.getfixturevalue("real_corosync")
    return found


@pytest.fixture
def session(target: Target) -> Iterator[Session]:
    with target.session() as session:
        yield session


def run(target: Target, session: Session, seed: int, examples: int) -> None:
    """Run a target's cases. If corosync itself fails, that isn't our bug, so mark the test as xfail."""
    if isinstance(session, Corosync):
        with session.daemon.namespace():
            assert failure_of(session.daemon) is None, "our probe fails without an attack"
    try:
        run_examples(replace(target, shrinks=not target.name.startswith("corosync")), session, examples, seed)
    except CorosyncFailed as failure:
        pytest.xfail(f"found in corosync, with seed {seed}: {str(failure).splitlines()[0]}")


@pytest.mark.extended
@pytest.mark.parametrize(
    ("seed", "share"),
    [
        pytest.param(FIXED_SEED, 3, id="fixed"),
        pytest.param(random.SystemRandom().getrandbits(32), 1, id="fresh", marks=pytest.mark.thorough),
    ],
)
@pytest.mark.filterwarnings("ignore:Generating overly large repr")  # Failing cases can be very long.
def test_every_target_passes_a_short_fuzz_run(
    target: Target, session: Session, seed: int, share: int
) -> None:
    print(f"seed {seed}")  # pytest shows this output if the test fails.
    run(target, session, seed, target.examples // share)


@pytest.mark.extended
@pytest.mark.parametrize("target", ["differential"], indirect=True)
@pytest.mark.parametrize(("votes", "quorum"), [(600, 45), (MAX_VOTES, 1)])
def test_differential_covers_truncated_quorum(session, votes: int, quorum: int) -> None:
    session.begin()
    try:
        session.step(Call(0, "votequorum", "setvotes", {"nodeid": 1, "votes": votes}))
        assert session.simulated.observer.getinfo().quorum == quorum
        assert session.real.observer.getinfo().node_votes == votes
    finally:
        session.finish()


@pytest.mark.extended
@pytest.mark.parametrize("target", ["differential"], indirect=True)
@pytest.mark.parametrize("passing_cases", [0, 1])
def test_disagreement_at_start_is_stored(target, passing_cases, tmp_path, monkeypatch) -> None:
    starts = itertools.count()

    def compare(session, step) -> None:
        if step == "the start" and next(starts) >= passing_cases:
            raise Disagreement("no step has run")

    monkeypatch.setattr("fuzz.targets.differential.Differential._settle", compare)
    [name] = fuzz(target, minutes=1, directory=tmp_path, first_seed=FIXED_SEED).failures
    text = path_of(target.name, name, tmp_path).read_text()
    assert "Disagreement: no step has run" in text
    assert "Flaky" not in text
    assert text.endswith("CASE = ()\n")


@pytest.mark.extended
def test_fuzzing_stops_if_external_daemon_dies(tmp_path: Path) -> None:
    with simulator_process("shm", tmp_path) as daemon:
        target = target_at(daemon.address)

        def progress(report: Report) -> None:
            if report.cases == 3:
                daemon.process.kill()
                daemon.process.wait()

        report = fuzz(target, minutes=1, directory=tmp_path, progress=progress)
        assert report.cases == 4
        assert (
            f"The daemon at {daemon.address} has exited, possibly because of the last case." in report.summary
        )
        [name] = report.failures
        text = path_of(target.name, name, tmp_path).read_text()
        assert "votequorum_ipc.fuzzing.check_server" in text
        assert "FAILED = (0, 0)" in text
        assert str(replay(target, name, tmp_path).now) == "1 of 1 times"
