"""Two small C programs with planted bugs.

We use them to check that the example tests in docs/howto/fuzz-your-own.md really find bugs.
"""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path
from typing import Any, Final

PROGRAMS: Final = {"client": "-lvotequorum", "server": "-lqb"}
"""Maps each program to the linker option for the library it uses."""

BUGS: Final = ("unchecked-count", "missing-nul", "ignored-error", "integer-overflow", "stale-state")
NO_BUG: Final = "none"

_DIRECTORY: Final = Path(__file__).parent
_PAGE: Final = _DIRECTORY.parents[1] / "docs" / "howto" / "fuzz-your-own.md"


def build(program: str, directory: Path) -> Path:
    """Compile `program` ("client" or "server") with sanitizers, and return the path of the executable."""
    executable = directory / program
    source = _DIRECTORY / f"{program}.c"
    options = ["-g", "-fsanitize=address,undefined", "-o", str(executable)]
    subprocess.run(["gcc", *options, str(source), PROGRAMS[program]], check=True)
    return executable


def load_recipe(executable: Path, transport: str, bug: str) -> dict[str, Any]:
    """Load the example test for this executable from the how-to guide, and return the example's globals.

    The globals include the test function, which is named `test_client` or `test_server`. We substitute our
    own command, address and transport, but otherwise leave the example as it is.
    """
    blocks = re.findall(r"```python\n(.*?)```", _PAGE.read_text(), re.DOTALL)
    [source] = [block for block in blocks if f"def test_{executable.name}(" in block]
    namespace: dict[str, Any] = {}
    exec(source.replace('"shm"', repr(transport)), namespace)
    prefix = f"planted-{os.getpid()}"
    namespace["CLIENT"] = [str(executable), bug]
    namespace["SERVER"] = [str(executable), f"{prefix}-votequorum", transport, bug]
    namespace["ADDRESS"] = f"@{prefix}-{{service}}"
    return namespace
