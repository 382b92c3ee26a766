"""Tests for the mutation operators, the plan, the sandbox and the report."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner

from . import sandbox
from .__main__ import main
from .exclusions import EXCLUDED_FUNCTIONS, EXCLUDED_PATHS, allowed_mutants
from .operators import mutants, rewrite
from .plan import PLAN, default_tests, modules_in
from .report import Result, allowlist, score, text
from .running import PACKAGE, ROOT, Baseline, BaselineError, Outcome, SourceCopy

SOURCE = '''
def least(values: list[int], other: bool = True) -> int:
    """Docstring: 1 < 2."""
    found = values[0]
    for value in values:
        if value < found and other:
            found = value
    note(found)
    return found
'''


def test_mutants_are_distinct() -> None:
    sources = [each.source for each in mutants(SOURCE)]
    assert len(set(sources)) == len(sources) > 5


@pytest.mark.parametrize(
    "change",
    [
        "`value < found` becomes `value <= found`",
        "`note(found)` becomes `pass`",
        "`True` becomes `False`",
        "`value < found and other` becomes `other`",
    ],
)
def test_expected_mutants_are_generated(change: str) -> None:
    assert f"least: {change}" in [each.name for each in mutants(SOURCE)]


def test_docstrings_and_types_are_not_mutated() -> None:
    assert all("Docstring: 1 < 2." in each.source for each in mutants(SOURCE))
    assert all("values: list[int]" in each.source for each in mutants(SOURCE))


@pytest.mark.parametrize("module", ["ipc/waiting.py", "qdevice/schedule.py"])
def test_mutants_compile_with_unique_names(module: str) -> None:
    every = mutants((ROOT / PACKAGE / module).read_text())
    assert len({each.name for each in every}) == len(every) > 20
    for each in every:
        compile(each.source, module, "exec")


def test_configured_modules_and_tests_exist() -> None:
    paths = [
        *(Path(PACKAGE, module) for module in PLAN),
        *(Path(test) for tests in PLAN.values() for test in tests),
    ]
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_private_subpackage_finds_its_tests() -> None:
    assert "tests/node/test_notifications.py" in PLAN["node/_following/notifications.py"]


@pytest.mark.parametrize("module", sorted({module for module, _ in allowlist()}))
def test_allowlisted_mutants_still_exist(module: str) -> None:
    existing = {mutant.name for mutant in mutants((ROOT / PACKAGE / module).read_text())}
    allowed = {name for listed_module, name in allowlist() if listed_module == module}
    assert allowed - existing == set()


def test_new_surviving_mutant_is_reported() -> None:
    mutant = mutants(SOURCE)[0]
    results = [Result("ipc/waiting.py", mutant, outcome) for outcome in (Outcome.SURVIVED, Outcome.KILLED)]
    assert score(results) == 0.5
    assert "**needs a test**" in text(results, seed=0)


@pytest.mark.parametrize(
    ("module", "tests"),
    [
        ("check/_verdicts/proofs.py", "tests/check"),
        ("_util/kernel.py", "tests/util"),
        ("_retry.py", "tests/test_retry.py"),
        ("_handle.py", "tests/test_handle.py"),
        ("_running/lock.py", "tests/running"),
    ],
)
def test_module_gets_tests_of_its_folder(module, tests):
    assert tests in default_tests(module)


def test_folder_includes_subfolders():
    assert "check/_verdicts/proofs.py" in modules_in("check/")


@pytest.mark.parametrize("call", ["os.kill(-pid, 9)", "child.terminate()", "stack.callback(os.unlink, path)"])
def test_destructive_function_is_excluded(call):
    source = f"def stop():\n if pid > 0: {call}\ndef stop_node(): cluster.kill(1)"
    assert {each.where for each in allowed_mutants("new.py", source)} == {"stop_node"}


def test_excluded_code_still_exists():
    assert all(modules_in(path) for path in EXCLUDED_PATHS)
    for module, functions in EXCLUDED_FUNCTIONS.items():
        source = (ROOT / PACKAGE / module).read_text()
        assert set(functions) <= {each.where for each in mutants(source)}
        assert set(functions).isdisjoint(each.where for each in allowed_mutants(module, source))


def test_likely_killers_execute_the_line():
    lines = {f"{PACKAGE}/a.py": {"1": [""], "2": ["slow", "fast"], "3": ["other"]}}
    baseline = Baseline([], 10, {"slow": 3, "fast": 1, "other": 2, "unrelated": 1}, lines)
    assert baseline.likely_killers("a.py", 2) == ["fast", "slow"]
    assert baseline.likely_killers("a.py", 1) == ["fast", "other", "slow"]


@pytest.fixture
def checkout():
    if not (ROOT / ".git").exists():
        pytest.skip("not a git checkout")


@pytest.fixture
def namespaces():
    command = ["unshare", "--pid", "--fork", "--mount-proc", "--net", "--ipc"]
    if os.geteuid() != 0:
        command.append("--map-root-user")
    if subprocess.run([*command, "true"], capture_output=True, check=False).returncode:
        pytest.skip(
            "cannot create pid, network and mount namespaces; run the tests as root, outside a container"
        )


@pytest.mark.parametrize(("path", "error"), [("_process", "no code to mutate"), ("../tools", "not a module")])
def test_path_is_rejected(checkout, path, error):
    result = CliRunner().invoke(main, [path, "--match", "no such mutant"])
    assert result.exit_code == 2
    assert error in result.output


@pytest.mark.parametrize(
    "path",
    ["/proc/self/ns/pid", "/proc/self/ns/net", "/proc/self/ns/mnt", "/dev/shm", "/run", "/tmp", "/var/tmp"],
)
def test_sandbox_is_private(namespaces, tmp_path, path):
    result = sandbox.run(["stat", "--dereference", "--format=%d %i", path], tmp_path)
    assert result.returncode == 0, result.stdout
    outside = Path(path).stat()
    assert result.stdout != f"{outside.st_dev} {outside.st_ino}\n"


def test_only_the_copy_is_writable(namespaces, tmp_path):
    result = sandbox.run(["find", ".", "/", str(ROOT), "-maxdepth", "0", "-writable"], tmp_path)
    assert result.stdout == ".\n"


@pytest.mark.slow
def test_only_untested_mutant_survives(checkout, namespaces, tmp_path):
    copy = SourceCopy(tmp_path)
    source = "def is_positive(number):\n    return number > 0\n"
    (tmp_path / "tree" / PACKAGE / "sign.py").write_text(source)
    (tmp_path / "tree/test_sign.py").write_text(
        f"from {PACKAGE}.sign import *\ndef test_five(): assert is_positive(5)"
    )
    baseline = copy.baseline(["sign.py"], ["test_sign.py"])
    assert baseline.likely_killers("sign.py", 2) == ["test_sign.py::test_five"]
    boundary, inverse = (each for each in mutants(source) if "becomes `number" in each.name)
    assert copy.outcome("sign.py", inverse, baseline) is Outcome.KILLED
    assert copy.outcome("sign.py", boundary, baseline) is Outcome.SURVIVED


@pytest.mark.slow
def test_baseline_rejects_test_of_comments(checkout, namespaces, tmp_path):
    """Such a test would kill every mutant."""
    copy = SourceCopy(tmp_path)
    source = "LIMIT = 1  # in seconds\n"
    (tmp_path / "tree" / PACKAGE / "limit.py").write_text(source)
    (tmp_path / "tree/test_limit.py").write_text(
        f"import inspect\nfrom {PACKAGE} import limit\n"
        "def test_unit(): assert 'seconds' in inspect.getsource(limit)"
    )
    with pytest.raises(BaselineError, match="test_unit"):
        copy.baseline(["limit.py"], ["test_limit.py"])
    assert copy.source("limit.py") == source


def test_line_is_found_in_rewritten_module():
    source = "# A comment.\n\nfirst = [\n    a,\n]\nsecond = 2\nthird = b\n"
    [mutant] = mutants(source)
    assert rewrite(source).splitlines()[mutant.rewritten_line - 1] == "second = 2"


STALLING_TEST = """
import pathlib, time, pytest
runs = pathlib.Path("runs")
runs.write_text(runs.read_text() + "x")
stalls = len(runs.read_text()) <= {stalled_runs}

@pytest.mark.timeout(0.1 if stalls else 0)
def test_stall():
    while stalls:
        time.sleep(0.01)
"""


@pytest.mark.slow
@pytest.mark.parametrize(("stalled_runs", "outcome"), [(1, Outcome.SURVIVED), (2, Outcome.TIMED_OUT)])
def test_timeout_is_rechecked(checkout, namespaces, tmp_path, stalled_runs, outcome):
    copy = SourceCopy(tmp_path)
    (tmp_path / "tree" / PACKAGE / "least.py").write_text(SOURCE)
    (tmp_path / "tree/runs").touch()
    (tmp_path / "tree/test_stall.py").write_text(STALLING_TEST.format(stalled_runs=stalled_runs))
    baseline = Baseline(["test_stall.py"], 60, {"test_stall": 60}, {f"{PACKAGE}/least.py": {}})
    assert copy.outcome("least.py", mutants(SOURCE)[0], baseline) is outcome
