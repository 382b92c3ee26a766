"""The checkout's pytest settings must suit a reader who lacks our plugins, and still reject our typos."""

import importlib.metadata
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from harness.host import ROOT
from harness.markdown import code_blocks

pytestmark = pytest.mark.extended


def run(directory: Path, *command: str | Path) -> subprocess.CompletedProcess[str]:
    """Run a command without the settings of this test run, and capture its stdout and stderr together."""
    inherited = ("PYTHONPATH", "PYTEST_", "MAKE")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(inherited)}
    return subprocess.run(
        command, cwd=directory, env=environment, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )


def required_distributions(requirement: Requirement) -> set[str]:
    """Return the names of the distributions that pip would install for a requirement."""
    names = {requirement.name}
    extras = requirement.extras or {""}
    for text in importlib.metadata.requires(requirement.name) or ():
        needed = Requirement(text)
        if needed.marker is None or any(needed.marker.evaluate({"extra": extra}) for extra in extras):
            names |= required_distributions(needed)
    return names


def create_environment(directory: Path, requirements: list[str]) -> Path:
    """Create a virtual environment, and return its interpreter.

    To avoid downloads, it links to our installation of the third-party packages that `requirements` need.
    """
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", directory], check=True)
    [packages] = directory.glob("lib/*/site-packages")
    names = set()
    for text in requirements:
        names |= required_distributions(Requirement(text))
    for name in names - {"votequorum-ipc"}:
        distribution = importlib.metadata.distribution(name)
        if not distribution.read_text("RECORD"):
            pytest.skip(f"{name} was installed without a list of its files")
        for entry in {file.parts[0] for file in distribution.files} - {"..", "__pycache__"}:
            if not (packages / entry).exists():
                (packages / entry).symlink_to(distribution.locate_file(entry))
    return directory / "bin" / "python"


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """A copy of the files that pip, pytest and make read."""
    copy = tmp_path / "checkout"
    for name in ("votequorum_ipc", "tests", "contrib"):
        shutil.copytree(ROOT / name, copy / name, ignore=shutil.ignore_patterns("__pycache__"))
    for path in ROOT.iterdir():
        if path.is_file():
            shutil.copy(path, copy)
    return copy


def test_readme_example_runs_in_checkout(checkout: Path, tmp_path: Path) -> None:
    section = (checkout / "README.md").read_text().partition("### Find a bug with a property test")[2]
    file_name, install, test = re.findall(r"`(.+?)`", section.partition("```")[0])
    (checkout / file_name).write_text(code_blocks(section, "python")[0])

    _, *arguments = shlex.split(install)
    requirements = [re.sub(r"^\.", "votequorum-ipc", word) for word in arguments[1:]]
    python = create_environment(tmp_path / "venv", [*requirements, "hatchling"])
    offline = ["--no-index", "--no-build-isolation", "--no-compile"]
    installed = run(checkout, sys.executable, "-m", "pip", f"--python={python}", *arguments, *offline)
    assert installed.returncode == 0, installed.stdout

    # If CI is set, hypothesis selects a profile that rejects a seed.
    seeded = ["--hypothesis-profile=default", "--hypothesis-seed=0"]
    done = run(checkout, python, "-P", "-m", *shlex.split(test), *seeded)
    assert done.returncode == pytest.ExitCode.TESTS_FAILED, done.stdout
    assert "response=Frame(" in done.stdout


@pytest.mark.skipif(not shutil.which("make"), reason="make is not installed")
def test_make_rejects_misspelled_option(checkout: Path) -> None:
    settings = checkout / "pyproject.toml"
    settings.write_text(settings.read_text().replace("\ntimeout =", "\ntimeouts ="))
    (checkout / "test_empty.py").write_text("def test_empty(): pass\n")
    commands = run(checkout, "make", "--dry-run", "test", "WORKERS=1", "PYTEST_ARGS=test_empty.py").stdout
    arguments = re.search(r"-m pytest .*test_empty.py", commands)[0]

    done = subprocess.run(
        [sys.executable, *shlex.split(arguments)], cwd=checkout, capture_output=True, text=True
    )
    assert done.returncode == pytest.ExitCode.USAGE_ERROR, done.stdout
    assert "Unknown config option: timeouts" in done.stderr
