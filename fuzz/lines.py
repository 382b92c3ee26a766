"""`python -m fuzz.lines PREFIX`: report the line coverage of corosync and libqb after a run.

A daemon compiled with `--coverage` updates its .gcda files under PREFIX/build on every clean exit. We run
gcov on those files, and add up the line counts for each component that a client can reach.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import click

_HANDLERS: Final = "message_handler_req_lib_"
"""The name prefix of corosync's request handlers."""

_FILES: Final = {
    "ipcs.c": "libqb: server",
    "ipc_setup.c": "libqb: handshake",
    "ipc_shm.c": "libqb: shared memory",
    "ipc_socket.c": "libqb: sockets",
    "ringbuffer.c": "libqb: ring",
    "ringbuffer_helper.c": "libqb: ring",
    "ipc_glue.c": "corosync: IPC",
    "icmap.c": "corosync: icmap",
    "stats.c": "corosync: the statistics map",
}
_SERVICES: Final = {
    "votequorum.c": "votequorum",
    "vsf_quorum.c": "quorum",
    "cmap.c": "cmap",
    "cfg.c": "cfg",
    "cpg.c": "cpg",
}


@dataclass
class LineCoverage:
    """The line coverage of one component. Each line is a (file name, line number) pair."""

    all: set[tuple[str, int]] = field(default_factory=set)
    reached: set[tuple[str, int]] = field(default_factory=set)

    def __str__(self) -> str:
        share = len(self.reached) / len(self.all) if self.all else 0
        return f"{share:4.0%}  {len(self.reached):4} of {len(self.all):4}"


def component_of(file: str, function: str) -> str:
    """Return the component that a line belongs to, or "" if the line is in code that clients can't reach."""
    name = Path(file).name
    if name in _SERVICES:
        kind = "handlers" if function.startswith(_HANDLERS) else "other code"
        return f"corosync: {_SERVICES[name]}, {kind}"
    return _FILES.get(name, "")


def lines(prefix: Path) -> dict[str, LineCoverage]:
    """Return the coverage of each component.

    Raises:
        OSError: If gcov is not installed.
        subprocess.CalledProcessError: If gcov fails.
    """
    components: dict[str, LineCoverage] = defaultdict(LineCoverage)
    for report in _reports(prefix):
        for file in report["files"]:
            for line in file["lines"]:
                component = components[component_of(file["file"], line.get("function_name", ""))]
                location = Path(file["file"]).name, line["line_number"]
                component.all.add(location)
                if line["count"]:
                    component.reached.add(location)
    components.pop("", None)
    return dict(sorted(components.items()))


def _counters(prefix: Path) -> list[Path]:
    return sorted(prefix.glob("build/**/*.gcda"))


def _reports(prefix: Path) -> Iterator[dict[str, Any]]:
    wanted = {Path(name).stem for name in (*_FILES, *_SERVICES)}
    for path in _counters(prefix):
        # libtool prefixes object files with the name of their library.
        if path.stem in wanted or path.stem.partition("-")[2] in wanted:
            argv = ["gcov", "--json-format", "--stdout", path.name]
            done = subprocess.run(argv, cwd=path.parent, capture_output=True, text=True, check=True)
            yield from map(json.loads, done.stdout.splitlines())


@click.command()
@click.argument("prefix", type=click.Path(path_type=Path, exists=True, file_okay=False))
@click.option("--reset", is_flag=True, help="Delete the coverage data collected so far.")
def main(prefix: Path, reset: bool) -> None:
    """Report the line coverage of the build in PREFIX."""
    if reset:
        for path in _counters(prefix):
            path.unlink()
        return
    if not _counters(prefix):
        sys.exit(
            f"no coverage data in {prefix}/build; "
            "run the instrumented corosync first, and stop it with SIGTERM"
        )
    for component, reached in lines(prefix).items():
        click.echo(f"{reached}  {component}")


if __name__ == "__main__":
    main()
