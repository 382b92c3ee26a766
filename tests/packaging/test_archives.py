"""Check the contents of the sdist and the wheel, and that the installed command runs."""

from __future__ import annotations

import importlib.metadata
import os
import re
import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from fuzz.findings import findings
from harness.host import ROOT
from votequorum_ipc.testing import simulated_cluster_in_process

pytestmark = pytest.mark.extended

UNITS = {
    "votequorum-qdevice@.service": ROOT / "contrib/votequorum-qdevice@.service",
    "votequorum-run@.service": ROOT / "contrib/votequorum-run@.service",
    "votequorum-monitor@.service": ROOT / "contrib/votequorum-monitor@.service",
    "votequorum-exporter.service": ROOT / "contrib/monitoring/votequorum-exporter.service",
}
UNIT_DIRECTORY = "lib/systemd/system"
UNREPORTED = (
    "fuzz/findings/README.md",
    "fuzz/findings/corosync_3_1_7/",
    "tests/fuzz/test_found_in_corosync.py",
)
"""The files that describe bugs in corosync and libqb that have not been reported upstream."""


@pytest.fixture(scope="module")
def archives(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the sdist and the wheel built from this checkout."""
    directory = tmp_path_factory.mktemp("archives")
    command = [sys.executable, "-m", "hatchling", "build", "--directory", str(directory)]
    subprocess.run(command, cwd=ROOT, capture_output=True, check=True)
    return directory


@pytest.fixture(scope="module")
def wheel(archives: Path) -> Path:
    return next(archives.glob("*.whl"))


@pytest.fixture(scope="module")
def tracked() -> set[str]:
    """The files of the checkout."""
    if not shutil.which("git"):
        pytest.skip("git is not installed")
    if not (ROOT / ".git").exists():  # git would use an enclosing repository, and list no files.
        pytest.skip("the sources are not a git checkout")
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, check=False)
    if listed.returncode:
        pytest.skip(f"git cannot list the files: {listed.stderr.decode().strip()}")
    return {name for name in listed.stdout.decode().split("\0") if (ROOT / name).is_file()}


def test_repository_contains_no_empty_files(tracked: set[str]) -> None:
    empty = {Path(name).name for name in tracked if not (ROOT / name).stat().st_size}
    assert empty <= {"__init__.py", "py.typed"}


def test_sdist_has_all_tracked_files(archives: Path, tracked: set[str]) -> None:
    with tarfile.open(next(archives.glob("*.tar.gz"))) as sdist:
        packed = {name.partition("/")[2] for name in sdist.getnames()}
    assert tracked - packed == {name for name in tracked if name.startswith(UNREPORTED)}


def names_of_findings() -> set[str]:
    if not (ROOT / "fuzz/findings/README.md").exists():
        pytest.skip("the reproducers in fuzz/findings are not part of source archives")
    names = {*findings("shm"), *findings("socket")}
    assert names
    return names


def files_naming_findings(archive: Path) -> set[str]:
    """Return the members of a tar archive that have the name of a reproducer as a word in path or content."""
    pattern = re.compile(rf"\b({'|'.join(names_of_findings())})\b")
    with tarfile.open(archive) as tar:
        texts = {
            member.name: tar.extractfile(member).read().decode(errors="replace")
            for member in tar
            if member.isfile()
        }
    return {name for name, text in texts.items() if pattern.search(name) or pattern.search(text)}


def test_sdist_omits_fuzzer_findings(archives: Path) -> None:
    assert files_naming_findings(next(archives.glob("*.tar.gz"))) == set()


def test_debian_source_omits_fuzzer_findings(tmp_path: Path) -> None:
    """The binary packages contain only the wheel and pages of docs/, which the other tests cover."""
    if not shutil.which("dpkg-source"):
        pytest.skip("dpkg-source is not installed (apt install dpkg-dev)")
    source = tmp_path / "source"
    for name in ("debian", "fuzz", "tests/fuzz"):
        shutil.copytree(ROOT / name, source / name, ignore=shutil.ignore_patterns("__pycache__"))
    subprocess.run(["dpkg-source", "--build", source.name], cwd=tmp_path, capture_output=True, check=True)
    assert files_naming_findings(next(tmp_path.glob("*.tar.*"))) == set()


def test_fuzzer_runs_from_sdist(archives: Path, tmp_path: Path) -> None:
    sdist = next(archives.glob("*.tar.gz"))
    subprocess.run(["tar", "-xf", sdist, "--strip-components=1", "-C", tmp_path], check=True)
    program = "import fuzz.targets.corosync as t; print(t.__file__, t.resembled('outcome: Hung', 'shm'))"
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True)
    assert done.stdout == f"{tmp_path}/fuzz/targets/corosync.py []\n", done.stderr


def test_sdist_omits_stray_files(tmp_path: Path) -> None:
    for name in ("pyproject.toml", "hatch_build.py", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, tmp_path)
    for name in ("votequorum_ipc/__init__.py", "my-env/lib/module.py", "notes.txt"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text('__version__ = "1.0"\n')
    command = [sys.executable, "-m", "hatchling", "build", "--target", "sdist"]
    subprocess.run(command, cwd=tmp_path, capture_output=True, check=True)
    with tarfile.open(next(tmp_path.glob("dist/*.tar.gz"))) as sdist:
        packed = {name.partition("/")[2] for name in sdist.getnames()}
    assert "votequorum_ipc/__init__.py" in packed
    assert not {"my-env/lib/module.py", "notes.txt"} & packed


def test_wheel_has_package_without_tests(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as packed:
        names = packed.namelist()
    tops = {name.split("/")[0] for name in names}
    info = next(top for top in tops if top.endswith(".dist-info"))
    data = info.replace(".dist-info", ".data")
    assert tops == {"votequorum_ipc", "votequorum_ipc_pytest.py", info, data}
    assert [name for name in names if "test_" in name or "conftest" in name] == []
    modules = {str(path.relative_to(ROOT)) for path in (ROOT / "votequorum_ipc").rglob("*.py")}
    assert modules <= set(names)


def test_wheel_has_data_files(wheel: Path, tracked: set[str]) -> None:
    data_files = {name for name in tracked if name.startswith("votequorum_ipc/") and not name.endswith(".py")}
    assert data_files
    with zipfile.ZipFile(wheel) as packed:
        assert data_files <= set(packed.namelist())


def test_wheel_installs_cli_and_systemd_units(wheel: Path, tmp_path: Path) -> None:
    """Install into a new virtual environment, as pipx does, but reuse this environment's dependencies."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", str(tmp_path)], check=True)
    python = tmp_path / "bin/python"
    pip = [sys.executable, "-m", "pip", f"--python={python}", "install", "--quiet", "--no-compile"]
    subprocess.run([*pip, "--no-index", "--no-deps", str(wheel)], check=True)
    ask = "import sysconfig; print(sysconfig.get_path('purelib'))"
    asked = subprocess.run([python, "-c", ask], capture_output=True, text=True, check=True)
    borrowed = [path for path in sys.path if path.endswith(("site-packages", "dist-packages", "/packages"))]
    (Path(asked.stdout.strip()) / "borrowed.pth").write_text("\n".join(borrowed))

    where = "import votequorum_ipc as v; print(v.__file__, v.__version__)"
    # PYTHONPATH may name this checkout.
    env = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    imported = subprocess.run(
        [python, "-c", where], cwd="/", env=env, capture_output=True, text=True, check=True
    )
    file, version = imported.stdout.split()
    assert Path(file).is_relative_to(tmp_path)
    command = [str(tmp_path / "bin/votequorum-ipc"), "--version"]
    done = subprocess.run(command, cwd="/", env=env, capture_output=True, text=True, check=True)
    assert done.stdout.strip().endswith(version)
    for name, unit in UNITS.items():
        assert (tmp_path / UNIT_DIRECTORY / name).read_bytes() == unit.read_bytes()


def _requirements_of(name: str, extra: str, found: set[str]) -> set[str]:
    """Return a distribution and all of its transitive dependencies on this platform."""
    if name not in found:
        found.add(name)
        for text in importlib.metadata.requires(name) or ():
            one = Requirement(text)
            if one.marker is None or one.marker.evaluate({"extra": extra}):
                _requirements_of(canonicalize_name(one.name), "".join(one.extras) or extra, found)
    return found


@pytest.fixture(scope="module")
def one_file(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build what `make pyz` builds, but from the installed dependencies instead of downloading them."""
    directory = tmp_path_factory.mktemp("pyz")
    with zipfile.ZipFile(wheel) as packed:
        packed.extractall(directory / "all")
    for name in _requirements_of("votequorum-ipc", "exporter", set()) - {"votequorum-ipc"}:
        for file in importlib.metadata.files(name) or ():
            if ".." not in file.parts and file.suffix != ".pyc":
                target = directory / "all" / file
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(file.locate(), target)
    file = directory / "votequorum-ipc.pyz"
    subprocess.run([sys.executable, ROOT / "tools/pyz.py", directory / "all", file], check=True)
    return file


@pytest.mark.thorough
def test_zipapp_runs_standalone(one_file: Path) -> None:
    def run(*arguments: str) -> str:
        # With -I, only the standard library is imported from outside the archive.
        argv = [sys._base_executable, "-I", "-S", str(one_file), *arguments]  # type: ignore[attr-defined]
        done = subprocess.run(argv, cwd=one_file.parent, env={}, capture_output=True, text=True, check=True)
        return done.stdout

    conf = ROOT / "examples/qdevice/two-nodes.conf"
    with simulated_cluster_in_process(nodes=3) as cluster:
        assert "Quorate:          Yes" in run("status", "--address", cluster.address(1))
        assert "ha_cluster_corosync_quorate 1.0" in run("exporter", "--once", "--address", cluster.address(1))
    assert "split brain cannot happen" in run("check", "--no-remedies", str(conf))
    tour = run("demo", "--pace", "0")
    assert "getinfo" in tour
    assert f"{one_file} serve" in tour
    assert run("exporter", "--print", "alerts") == (ROOT / "contrib/monitoring/alerts.yml").read_text()


def test_zipapp_uses_bytecode_without_build_paths(tmp_path: Path) -> None:
    package = tmp_path / "all" / "votequorum_ipc"
    package.mkdir(parents=True)
    (package / "__init__.py").touch()
    (package / "cli.py").write_text("def main():\n    print(__file__)\n    raise ValueError\n")
    file = tmp_path / "votequorum-ipc.pyz"
    subprocess.run([sys.executable, ROOT / "tools/pyz.py", package.parent, file], check=True)

    argv = [sys.executable, file]
    done = subprocess.run(argv, env={"TZ": "UTC+7"}, capture_output=True, text=True, check=False)
    assert done.stdout == f"{file}/votequorum_ipc/cli.pyc\n"
    assert 'File "votequorum-ipc.pyz/votequorum_ipc/cli.py", line 3' in done.stderr
    assert str(package.parent) not in done.stderr


@pytest.mark.parametrize("unit", UNITS.values(), ids=UNITS)
def test_systemd_units_use_bare_command_name(unit: Path) -> None:
    """systemd looks in /usr/local/bin, where pipx --global puts a command, and in /usr/bin."""
    starts = [line for line in unit.read_text().splitlines() if line.startswith("ExecStart=")]
    assert len(starts) == 1
    assert starts[0].startswith("ExecStart=votequorum-ipc ")
