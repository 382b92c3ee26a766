"""Build a zipapp from a directory into which pip has installed the package. Used by `make pyz`."""

from __future__ import annotations

import py_compile
import sys
import zipapp
from pathlib import Path

_MAIN = """\
import sys

if sys.version_info < (3, 13):
    here = ".".join(map(str, sys.version_info[:2]))
    sys.exit("votequorum-ipc needs Python 3.13 or newer, not %s: try python3.15 %s" % (here, sys.argv[0]))

from votequorum_ipc.cli import main

main()
"""


def add_bytecode(directory: Path, archive_name: str) -> None:
    """Compile each module to a `.pyc` file next to its source, which is where `zipimport` looks.

    Python can't cache bytecode in an archive, so it would compile every module at every start. Other versions
    of Python ignore these files and use the sources.
    """
    for source in directory.rglob("*.py"):
        py_compile.compile(
            str(source),
            cfile=str(source.with_suffix(".pyc")),
            # Tracebacks show this name, so it must not be a path on the build machine.
            dfile=f"{archive_name}/{source.relative_to(directory)}",
            doraise=True,
            optimize=0,
            # An archive stores local time, so a timestamp wouldn't match in another time zone.
            invalidation_mode=py_compile.PycInvalidationMode.UNCHECKED_HASH,
        )


def pack(directory: Path, file: Path) -> None:
    """Add `__main__.py` and bytecode to `directory`, and archive the directory as the executable `file`."""
    (directory / "__main__.py").write_text(_MAIN)
    add_bytecode(directory, file.name)
    file.parent.mkdir(exist_ok=True)
    zipapp.create_archive(directory, file, interpreter="/usr/bin/env python3", compressed=True)
    file.chmod(0o755)


if __name__ == "__main__":
    pack(*map(Path, sys.argv[1:]))
