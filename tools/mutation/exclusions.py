"""The code that is never mutated, because it chooses which processes get signals or which files get deleted.

One changed sign turns `kill(pid)` into a signal for a whole group, so we don't rely on the sandbox alone.
Functions that send a signal or delete a file are found by the names that they use. Code that only computes
the pid or the path must be listed here.
"""

from __future__ import annotations

import ast
import re
from typing import Final

from .operators import Mutant, mutants, walk

EXCLUDED_PATHS: Final = (
    "_process/",
    "_util/kernel.py",
    "daemon/directory.py",
    "fuzzing/_programs/descendants.py",
    "fuzzing/command.py",
    "ipc/resources.py",
    "qdevice/lease_directory.py",
    "ring/files.py",
)

EXCLUDED_FUNCTIONS: Final = {
    "cli/exporter/serving.py": ("write_forever",),
    "daemon/listener.py": ("Listener.__init__", "_listen"),
    "fuzzing/_hostile_client/raw_connection.py": ("SharedFiles._path",),
    "qdevice/record.py": ("runtime_directory", "_state_path"),
    "ring/buffer.py": ("_decode_path",),
}

_DESTRUCTIVE_NAME: Final = re.compile(
    r"""(?:.*\.)?(?:
        kill | killpg | pthread_kill | terminate | \w*send_signal | kill_with_descendants | KillTimer
        | unlink | rmdir | rmtree | os\.remove | os\.truncate | remove_shared\w* | checked_path
    )""",
    re.VERBOSE,
)
_SIMULATED_KILL: Final = re.compile(r".*(?:cluster|model|simulation)\.kill", re.IGNORECASE)


def allowed_mutants(module: str, source: str) -> list[Mutant]:
    """Return the mutants of a module, without those in excluded code."""
    if module.startswith(EXCLUDED_PATHS):
        return []
    functions = [*destructive_functions(source), *EXCLUDED_FUNCTIONS.get(module, ())]
    prefixes = tuple(f"{name}." for name in functions)
    return [mutant for mutant in mutants(source) if not f"{mutant.where}.".startswith(prefixes)]


def destructive_functions(source: str) -> set[str]:
    """Return the qualified names of the functions that send a signal or delete a file."""
    found = set()
    for node, where in walk(ast.parse(source)):
        if isinstance(node, ast.Name | ast.Attribute):
            name = ast.unparse(node)
            if _DESTRUCTIVE_NAME.fullmatch(name) and not _SIMULATED_KILL.fullmatch(name):
                found.add(where)
    return found
