"""Write the field values of the frames in `vectors/`: `python -m protocol_specs.fields`.

The values come from `fields.c`, which reads each frame through corosync's structs. They are therefore an
independent oracle for our decoder. This requires gcc, corosync's development packages and corosync-doc.
"""

from __future__ import annotations

import html
import re
import subprocess
import tempfile
import tomllib
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from .frames import VECTORS, Frame, load, origin, save

LISTINGS: Final = Path("/usr/share/doc/corosync/api/html")
"""The Doxygen pages of corosync-doc, which is the only Debian package with corosync's private headers."""

_PRIVATE_HEADERS: Final = (
    "ipc_cfg",
    "ipc_cmap",
    "ipc_cpg",
    "ipc_quorum",
    "ipc_votequorum",
    "mar_gen",
    "swab",
)
_SOURCE: Final = Path(__file__).with_suffix(".c")


def _private_header(name: str) -> str:
    """Return the text of a header, from its Doxygen listing."""
    page = LISTINGS / f"{name.replace('_', '__')}_8h_source.html"
    lines = re.findall(r'<span class="lineno">.*?</span>(.*)', page.read_text())
    return html.unescape(re.sub(r"<.*?>", "", "\n".join(lines)))


def build(directory: Path) -> Path:
    """Compile `fields.c` in `directory`, and return the program."""
    (directory / "corosync").mkdir()
    for name in _PRIVATE_HEADERS:
        (directory / "corosync" / f"{name}.h").write_text(_private_header(name))
    program = directory / "fields"
    subprocess.run(["gcc", "-Wall", "-isystem", directory, "-o", program, _SOURCE], check=True)
    return program


def read_fields(program: Path, service: str, frame: Frame) -> dict[str, Any]:
    """Return the fields that the C program finds in a frame."""
    printed = subprocess.check_output([program, service, frame.message], input=frame.data)
    return tomllib.loads(printed.decode())


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        program = build(Path(directory))
        for path in sorted(VECTORS.iterdir()):
            service = path.stem
            frames = [replace(frame, fields=read_fields(program, service, frame)) for frame in load(service)]
            save(service, origin(service), frames)
            print(f"{service}: {len(frames)} frames")


if __name__ == "__main__":
    main()
