"""Checks what gcc can build on this machine.

Each check builds an empty program. A test compiles its own program afterwards, with `check=True`, so that an
error in our sources fails the test instead of skipping it.
"""

import functools
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from .skipping import skip_unavailable

_STARTS = 10
"""On some kernels, whether a sanitizer starts depends on the process's random memory layout."""


def require_gcc(*libraries: str) -> None:
    """Skip the current test unless gcc finds libraries such as "qb", or fail if REQUIRE_COROSYNC=1."""
    if not shutil.which("gcc"):
        skip_unavailable("gcc is not installed (apt install gcc libc6-dev)")
    for library in libraries:
        if not _empty_program_runs(f"-l{library}"):
            skip_unavailable(f"gcc cannot link with -l{library} (apt install lib{library}-dev)")


def require_sanitizers(names: str = "address,undefined") -> None:
    """Skip the current test unless these sanitizers work. Some architectures and kernels lack them."""
    require_gcc()
    if not _empty_program_runs(f"-fsanitize={names}"):
        pytest.skip(f"gcc -fsanitize={names} does not work; it needs libasan, and no preloaded library")


def require_leak_sanitizer() -> None:
    """Skip the current test unless AddressSanitizer can look for leaks, which requires ptrace(2)."""
    require_gcc()
    if not _empty_program_runs("-fsanitize=address", asan_options="detect_leaks=1"):
        pytest.skip("LeakSanitizer does not work; it needs libasan, ptrace, and no preloaded library")


@functools.cache
def _empty_program_runs(gcc_option: str, asan_options: str = "detect_leaks=0") -> bool:
    with tempfile.TemporaryDirectory() as directory:
        program = Path(directory, "empty")
        build = ["gcc", "-o", program, "-xc", "-", gcc_option]
        if subprocess.run(build, input=b"int main(void) { return 0; }", check=False).returncode:
            return False
        environment = os.environ | {"ASAN_OPTIONS": asan_options}
        return all(subprocess.call([program], env=environment) == 0 for _ in range(_STARTS))
