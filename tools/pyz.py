"""Build a zipapp from a directory into which pip has installed the package. Used by `make pyz`."""

from __future__ import annotations

import sys
import zipapp
from pathlib import Path

_MAIN = """\
import sys

if sys.version_info < (3, 11):
    here = ".".join(map(str, sys.version_info[:2]))
    sys.exit("votequorum-ipc needs Python 3.11 or newer, not %s: try python3.11 %s" % (here, sys.argv[0]))

from votequorum_ipc.cli import main

main()
"""


def pack(directory: Path, file: Path) -> None:
    """Add `__main__.py` to `directory`, and archive the directory as the executable `file`."""
    (directory / "__main__.py").write_text(_MAIN)
    file.parent.mkdir(exist_ok=True)
    zipapp.create_archive(directory, file, interpreter="/usr/bin/env python3", compressed=True)
    file.chmod(0o755)


if __name__ == "__main__":
    pack(*map(Path, sys.argv[1:]))
