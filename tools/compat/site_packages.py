"""Installs the tests' Python dependencies into a directory that a cell can import from.

We read the requirements from pyproject.toml, and let the host's pip install them for the cell's Python
version and architecture. Only wheels are used, so nothing is built or downloaded inside a cell. If a package
has no suitable wheel, we leave it out, and the tests that need it are skipped.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Sequence
from pathlib import Path

from .chroot import ROOT, SetupError

_SCRIPT = """#!/usr/bin/env python3
import sys
from {module} import {function}
sys.exit({function}())
"""
"""The template for our console scripts.

We can't let pip write them. It would put the host's Python in the shebang line, and it won't add files to an
existing `bin` directory.
"""

_EXTRAS = ("cli", "exporter", "live", "fuzz", "test")
_TOOLS = ("pip",)
"""Tools that a virtual environment has but a Debian chroot lacks. The wheel test needs pip."""
_NAME = re.compile(r"[A-Za-z0-9._-]+")
_MACHINES = {"amd64": "x86_64", "arm64": "aarch64", "s390x": "s390x", "ppc64el": "ppc64le", "i386": "i686"}
"""Maps Debian's architecture names to the names used in wheel tags."""
_PLATFORMS = ("manylinux_2_28", "manylinux_2_17", "manylinux2014")


def read_requirements(pyproject: Path) -> list[str]:
    """Return the requirements of the package and its tests, except references to the package itself."""
    project = tomllib.loads(pyproject.read_text())["project"]
    extras = project["optional-dependencies"]
    requirements = [
        *project["dependencies"],
        *(requirement for extra in _EXTRAS for requirement in extras.get(extra, ())),
    ]
    return [
        *(requirement for requirement in requirements if name_of(requirement) != project["name"]),
        *_TOOLS,
    ]


def name_of(requirement: str) -> str:
    """Return the package name from a requirement such as "trio>=0.27"."""
    found = _NAME.match(requirement)
    return found[0] if found else requirement


def install(directory: Path, python: str, arch: str) -> list[str]:
    """Fill `directory` for a Python version such as "3.13" and an architecture such as "amd64".

    Return the names of the packages that were left out because they have no wheel.

    Raises `SetupError` if pip fails.
    """
    if directory.exists():
        shutil.rmtree(directory)
    requirements = read_requirements(ROOT / "pyproject.toml")
    omitted: list[str] = []
    target = _target(directory, python, arch)
    if _pip(target, requirements):
        omitted = [
            name_of(requirement)
            for requirement in requirements
            if _pip([*target, "--dry-run"], [requirement])
        ]
        shutil.rmtree(directory, ignore_errors=True)
        kept = [requirement for requirement in requirements if name_of(requirement) not in omitted]
        if problem := _pip(target, kept):
            raise SetupError(f"pip cannot install for Python {python}: {problem}")
    # We only install our own package for its entry points. The tests import the code from the checkout.
    if problem := _run([f"--target={directory}", "--no-deps", str(ROOT)]):
        raise SetupError(f"pip cannot build the package: {problem}")
    write_commands(ROOT / "pyproject.toml", directory / "bin")
    return omitted


def write_commands(pyproject: Path, directory: Path) -> None:
    """Write the package's console scripts. They use the first `python3` on the PATH."""
    directory.mkdir(exist_ok=True)
    for name, entry in tomllib.loads(pyproject.read_text())["project"]["scripts"].items():
        module, function = entry.split(":")
        command = directory / name
        command.write_text(_SCRIPT.format(module=module, function=function))
        command.chmod(0o755)


def _target(directory: Path, python: str, arch: str) -> list[str]:
    """Return the pip options that select the target directory, Python version and architecture."""
    digits = python.replace(".", "")
    abis = (f"cp{digits}", "abi3", "none")
    platforms = [*(f"{name}_{_MACHINES[arch]}" for name in _PLATFORMS), "any"]
    return [
        f"--target={directory}",
        f"--python-version={python}",
        "--only-binary=:all:",
        "--implementation=cp",
        *(f"--abi={abi}" for abi in abis),
        *(f"--platform={platform}" for platform in platforms),
    ]


def _pip(target: Sequence[str], requirements: Sequence[str]) -> str:
    return _run([*target, *requirements])


def _run(arguments: Sequence[str]) -> str:
    """Run `pip install`. Return the last line of its error output if it fails, or "" if it succeeds."""
    command = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    lines = done.stderr.strip().splitlines() or ["pip printed no error message"]
    return lines[-1] if done.returncode else ""
