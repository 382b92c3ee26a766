"""Tests for `make compat`: selecting cells, reading pytest's reports, and writing the results."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from harness.skipping import require_real_root
from tools.compat import clone, newcomer
from tools.compat.__main__ import Environment, Matrix
from tools.compat.cells import CELLS, Cell, Mode, User, select_cells
from tools.compat.chroot import ROOT, Chroot
from tools.compat.machine import Machine, init_script, last_report
from tools.compat.prerequisites import missing
from tools.compat.results import Outcome, Report, Versions, read, store, stored, table, update_page
from tools.compat.site_packages import name_of, read_requirements, write_commands
from votequorum_ipc import __version__

CELL = Cell("a-cell", "A cell", Mode.INSIDE, ("tests",), "asuite")

SUITE = """
import pytest
from harness.backends import all_backends
@pytest.fixture
def fails_afterwards():
    yield
    assert 0
def test_passes(): pass
@all_backends(without={"asyncio": "", "blocking": ""})
async def test_fails(): assert 0
def test_is_left_badly(fails_afterwards): pass
@pytest.mark.skip
def test_is_skipped(): pass
"""


def test_tests_listed_in_matrix_exist() -> None:
    for cell in CELLS:
        for path in cell.paths:
            file, _, test = path.partition("::")
            assert f"def {test}" in (ROOT / file).read_text() if test else (ROOT / file).exists(), path


def test_environments_are_selected_by_name() -> None:
    assert select_cells([]) == list(CELLS)
    assert [cell.name for cell in select_cells(["i386"])] == ["i386"]
    with pytest.raises(ValueError, match="no such cell: vax; choose from debian-12"):
        select_cells(["vax"])


def test_missing_prerequisites_are_named(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    lines = missing(select_cells(["debian-12", "debian-13", "debian-sid", "corosync-main"]), tmp_path)
    assert "apt-get install mmdebstrap (for debian-13, debian-sid)" in lines
    assert any("COROSYNC=PREFIX (for corosync-main)" in line for line in lines)


@pytest.mark.parametrize(
    ("name", "program", "package"),
    [("s390x", "qemu-system-s390x", "qemu-system-misc"), ("ppc64le", "qemu-system-ppc64", "qemu-system-ppc")],
)
def test_missing_emulator_is_named(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, name: str, program: str, package: str
) -> None:
    """qemu's names for a program and its package can differ from Debian's name for the architecture."""
    monkeypatch.setenv("PATH", str(tmp_path))
    remedy = f"apt-get install {package} (for {name})"
    assert remedy in missing(select_cells([name]), None)
    (tmp_path / program).touch(mode=0o755)
    assert remedy not in missing(select_cells([name]), None)


@pytest.mark.parametrize("name", ["s390x", "ppc64le"])
def test_machine_boots_cached_kernel(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, name: str) -> None:
    kernel = tmp_path / f"{name}.kernel/usr/lib/modules/7.2/vmlinuz"
    kernel.parent.mkdir(parents=True)
    kernel.touch()
    # Packing the initramfs needs root and a chroot.
    monkeypatch.setattr(subprocess, "run", lambda *_args, **_kwargs: None)
    [cell] = select_cells([name])
    machine = Machine(cell, tmp_path / "root", tmp_path)
    command = machine.command(["true"], {tmp_path: "/checkout"}, {}, Path("/checkout/report.xml"))
    assert command[command.index("-kernel") + 1] == str(kernel)


def test_text_around_the_table_is_preserved(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text("before\n<!-- compat -->\nold\n<!-- /compat -->\nafter\n")
    update_page(page, "new\n")
    assert page.read_text() == "before\n<!-- compat -->\nnew\n<!-- /compat -->\nafter\n"


def test_requirements_are_read_from_pyproject() -> None:
    names = {name_of(need) for need in read_requirements(ROOT / "pyproject.toml")}
    assert {"construct", "trio", "click", "pytest"} <= names
    assert not {"votequorum-ipc", "mypy"} & names


def test_generated_cli_script_is_runnable(tmp_path: Path) -> None:
    """The script finds its Python interpreter through PATH."""
    write_commands(ROOT / "pyproject.toml", tmp_path / "bin")
    path = f"{tmp_path / 'bin'}:{Path(sys.executable).parent}:/usr/bin:/bin"
    done = subprocess.run(
        ["votequorum-ipc", "--version"],
        env={"PATH": path, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout.startswith("votequorum-ipc, version ")


def test_junit_report_is_parsed_into_test_results(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(SUITE)
    report = tmp_path / "report.xml"
    command = [sys.executable, "-m", "pytest", "-q", "-c", "/dev/null", "--rootdir", str(tmp_path)]
    command += ["--override-ini=junit_family=xunit1", f"--junitxml={report}", str(tmp_path)]
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT)}
    subprocess.run(command, env=environment, capture_output=True, check=False)
    failed = ("test_it.py::test_fails[trio]", "test_it.py::test_is_left_badly")
    assert read(report) == Report(("test_it.py::test_passes",), 1, failed)


def test_report_lists_passed_and_failed_runs() -> None:
    outcomes = [
        Outcome(CELLS[0], Versions("3.1.7", "2.0.6", "3.11.2"), passed=5, skipped=1, library_version="1.2.3"),
        Outcome(CELLS[1], passed=4, failures=("tests/test_it.py::test_fails",)),
        Outcome(CELLS[2], passed=2, alone=("tests/test_it.py::test_slow",)),
        Outcome(CELLS[3], problem="mmdebstrap is not installed", commit="0123abcd"),
    ]
    text = table(outcomes)
    assert "| root | 3.11.2 | 3.1.7, 2.0.6 | the test suite passes | 1.2.3 | `debian-12` |" in text
    assert "`tests/test_it.py::test_fails` failed." in text
    assert "`tests/test_it.py::test_slow` failed, but passed when it ran alone." in text
    assert text.count("| the test suite has failures; see below |") == 2
    assert "| Debian 11 | root |  |  | untested |" in text
    assert "mmdebstrap is not installed" in text
    assert [outcome.succeeded for outcome in outcomes] == [True, False, False, False]


def test_partial_run_keeps_other_rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The page is the only record of the other cells, and outranks a stored outcome of an older version."""
    old = table(Outcome(cell, failures=("a::b",), library_version="0.0.2") for cell in CELLS)
    page = tmp_path / "page.md"
    page.write_text(f"<!-- compat -->\n{old}<!-- /compat -->\n")
    store(tmp_path, Outcome(CELLS[0], passed=1, library_version="0.0.1"))
    monkeypatch.setattr("tools.compat.__main__._commit", lambda: "0123abcd")
    monkeypatch.setattr(Matrix, "_run", lambda _self, cell, _log: Outcome(cell, passed=1))

    matrix = Matrix(tmp_path, None, workers=1, pytest_args=[])
    matrix.run(*select_cells(["user"]))
    matrix.report(page)

    lines = page.read_text().splitlines()[1:-1]
    kept = [line for line in old.splitlines() if "`user`" not in line]
    assert [line for line in lines if "`user`" not in line] == kept
    [row] = [line for line in lines if "`user`" in line]
    assert row.endswith(f"| the test suite passes | {__version__} | `user` |")


PYTEST = """#!/bin/sh
# A fake pytest. The test `slow` only fails in a parallel run, and `broken` always fails.
for argument; do
    case $argument in
        --junitxml=*) report=${argument#*=} ;;
        --numprocesses=*) beside=yes ;;
    esac
done
case "${beside-no} $*" in
    yes*) slow="<failure/>" ; passes='<testcase file="test_it.py" name="passes"/>' ;;
    *test_it.py::slow*test_it.py::broken) slow= ; passes= ;;
    *) exit 4 ;;
esac
echo "COROSYNC is ${COROSYNC-not set}"
cat >"$report" <<END
<testsuites><testsuite>
$passes
<testcase file="test_it.py" name="slow">$slow</testcase>
<testcase file="test_it.py" name="broken"><failure/></testcase>
</testsuite></testsuites>
END
"""


@pytest.fixture
def env(tmp_path: Path) -> Environment:
    """A test environment that runs the fake pytest."""
    python = tmp_path / "python"
    python.write_text(PYTEST)
    python.chmod(0o755)
    return Environment(tmp_path, tmp_path, str(python), {})


def test_failed_test_is_rerun_serially(tmp_path: Path, env: Environment) -> None:
    matrix = Matrix(tmp_path, None, workers=2, pytest_args=[])
    outcome = matrix.run_cell(CELL, env, tmp_path / "log", Versions())
    assert (outcome.passed, outcome.alone, outcome.failures) == (
        1,
        ("test_it.py::slow",),
        ("test_it.py::broken",),
    )


def test_pytest_does_not_inherit_corosync_env_var(
    tmp_path: Path, env: Environment, monkeypatch: pytest.MonkeyPatch
) -> None:
    """For `make compat`, COROSYNC names a directory, but the tests would treat it as a program."""
    monkeypatch.setenv("COROSYNC", "/opt/corosync")
    Matrix(tmp_path, None, workers=2, pytest_args=[]).run_cell(CELL, env, tmp_path / "log", Versions())
    assert "COROSYNC is not set" in (tmp_path / "log").read_text()


def test_results_are_stored_per_environment(tmp_path: Path) -> None:
    first, second, again = (
        Outcome(
            CELLS[1], Versions("3.1.7", "2.0.6", "3.11.2"), passed=5, failures=("a::b",), commit="0123abcd"
        ),
        Outcome(CELLS[0], problem="no mirror", seconds=7.5),
        Outcome(CELLS[1], passed=6),
    )
    for outcome in (first, second):
        store(tmp_path, outcome)
    assert stored(tmp_path) == [second, first]
    store(tmp_path, again)
    assert stored(tmp_path) == [second, again]


def test_skipping_all_tests_is_a_failure() -> None:
    assert not Outcome(CELL, skipped=3).succeeded


COROSYNC_SUITE = """
import pytest
def test_simulated(): pass
@pytest.mark.corosync
def test_real(): pass
@pytest.mark.corosync
def test_skipped(): pytest.skip()
"""


@pytest.mark.parametrize(
    ("name", "selection", "columns"),
    [
        ("user", "real or skipped", "| 3.1.7, 2.0.6 | the test suite passes |"),
        ("user", "simulated or skipped", "|  | untested |"),
        ("arm64", "simulated", "|  | untested |"),
        ("confined", "simulated or skipped", "| the test suite passes |"),
        ("confined", "skipped", "|  | untested |"),
        ("i386", "simulated", "| 3.11.2 |  | a subset passes |"),
    ],
)
def test_named_corosync_must_be_used(tmp_path: Path, name: str, selection: str, columns: str) -> None:
    [cell] = select_cells([name])
    (tmp_path / "test_it.py").write_text(COROSYNC_SUITE)
    variables = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT)}
    env = Environment(tmp_path, tmp_path, sys.executable, variables)
    matrix = Matrix(tmp_path, None, workers=1, pytest_args=["-p", "pytest_timeout", "-k", selection])
    versions = Versions("3.1.7", "2.0.6", "3.11.2")

    outcome = matrix.run_cell(replace(cell, paths=("test_it.py",)), env, tmp_path / "log", versions)

    lines = table([replace(outcome, cell=cell)]).splitlines()
    [row] = [line for line in lines if line.endswith(f"| `{name}` |")]
    assert columns in row
    assert outcome.succeeded == ("passes" in columns)


def test_report_is_read_from_vm_console(tmp_path: Path) -> None:
    report = tmp_path / "report.xml"
    report.write_text("<testsuites/>\n" * 100)
    script = init_script(["echo", "two words"], {"WAY": "a b"}, report)
    printing = script.partition("cd /checkout\n")[2].partition("echo o >")[0]
    said = subprocess.run(["sh", "-c", printing], capture_output=True, check=True).stdout
    assert said.startswith(b"two words\n")
    console = b"[    0.1] Linux version 6.1.0\r\n" + said.replace(b"\n", b"\r\n")
    assert last_report(console) == report.read_bytes()
    assert last_report(console[:-30]) is None


@pytest.mark.skipif(not shutil.which("pivot_root"), reason="pivot_root is not installed")
def test_chroot_sees_bind_mounts(real_corosync: None, tmp_path: Path) -> None:
    chroot = Chroot(CELL, tmp_path)
    for name in ("bin", "dev", "lib", "lib64", "proc", "run", "sys", "tmp", "usr"):
        (chroot.path / name).mkdir(parents=True)
    shared = tmp_path / "shared"
    shared.mkdir()
    (shared / "file").write_text("seen\n")
    binds = {Path("/usr"): "/usr", Path("/lib"): "/lib", Path("/bin"): "/bin", shared: "/checkout"}
    if Path("/lib64").exists():
        binds[Path("/lib64")] = "/lib64"
    done = chroot.run(["sh", "-c", "cat file; ls -d /checkout /home 2>&1"], binds)
    assert done.stdout.splitlines()[:2] == [
        "seen",
        "ls: cannot access '/home': No such file or directory",
    ], done.stderr
    assert not list((chroot.path / "checkout").iterdir())


@pytest.mark.skipif(not shutil.which("dpkg-query"), reason="dpkg-query is missing; run the tests on Debian")
def test_newcomer_lacks_tools(real_corosync: None, tmp_path: Path) -> None:
    require_real_root()
    newcomer.prepare(tmp_path)
    script = "echo $$; id -un; command -v /usr/sbin/corosync gcc; unshare --user echo namespaces"
    command = clone.as_user(User.NEWCOMER, tmp_path / "checkout", ["bash", "-c", script])
    done = subprocess.run(command, cwd="/", capture_output=True, text=True, check=False)
    assert done.stdout == "1\nnobody\n", done.stderr
