"""`votequorum-ipc demo`: a short tour of the library that needs neither corosync nor root.

We print each statement in `scenes` and then execute it, just like the Python prompt does. All of the output
is real.
"""

from __future__ import annotations

import ast
import inspect
import shlex
import shutil
import sys
import textwrap
import zipfile
from functools import partial
from pathlib import Path
from typing import Any, Final

import click
import trio
from rich.console import Console
from rich.syntax import Syntax
from rich.text import Text

from ...testing import DeviceConfig, simulated_cluster
from ...votequorum import Votequorum
from ..common import Seconds, run, until_interrupted
from .scenes import INTRODUCTION, SCENES, Scene
from .votes import vote_lines

_MAX_WIDTH: Final = 79

_HIGHLIGHTER: Final = Syntax("", "python", theme="ansi_dark", background_color="default")


@click.command("demo")
@click.option(
    "--pace",
    metavar="SECONDS",
    type=Seconds(0, 60),
    default=4.0,
    show_default=True,
    help="Pause for SECONDS after each step.",
)
def command(pace: float) -> None:
    """Take a short tour of the library on a simulated cluster.

    The tour covers API calls, events, the wire format, node failures and quorum devices. You don't need
    corosync or root access to run it.
    """
    run(partial(until_interrupted, partial(demo, pace)), as_json=False)


async def demo(pace: float) -> None:
    console = Console(highlight=False, markup=False, emoji=False, soft_wrap=True)
    _print_paragraph(console, INTRODUCTION)
    async with (
        simulated_cluster(nodes=3) as cluster,
        simulated_cluster(nodes=2, device=DeviceConfig(votes=1)) as pair,
    ):
        namespace: dict[str, Any] = {"cluster": cluster, "pair": pair}
        try:
            for scene in SCENES:
                await _play(console, scene, namespace)
                await trio.sleep(pace)
        finally:
            with trio.CancelScope(shield=True):
                for value in namespace.values():
                    if isinstance(value, Votequorum):
                        await value.finalize()

    _print_heading(console, "Next steps")
    _print_paragraph(
        console, "Continue with the Quickstart in README.md. To try your own code, start a simulated cluster:"
    )
    console.print(f"\n    {_program_name()} serve")


async def _play(console: Console, scene: Scene, namespace: dict[str, Any]) -> None:
    if scene.heading:
        _print_heading(console, scene.heading)
    else:
        console.print()
    _print_paragraph(console, scene.text)
    console.print()
    for statement in scene.statements:
        _print_statement(console, statement)
        await _execute(statement, namespace)
    if scene.show_votes_of:
        console.print()
        for line in await vote_lines(namespace[scene.show_votes_of], ascii_only=console.options.ascii_only):
            console.print(line)
    sys.stdout.flush()


async def _execute(statement: str, namespace: dict[str, Any]) -> None:
    """Run a statement the way the `python -m asyncio` REPL does.

    The statement may use `await` at the top level. If it is an expression, its value is printed.
    """
    code = compile(statement, "<demo>", "single", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    result = eval(code, namespace)
    if inspect.iscoroutine(result):
        await result


def _print_heading(console: Console, title: str) -> None:
    rule = "-" if console.options.ascii_only else "─"
    width = min(console.width, _MAX_WIDTH)
    console.print()
    console.print(f"{rule * 2} {title} ".ljust(width, rule), style="bold cyan")
    console.print()


def _print_paragraph(console: Console, text: str) -> None:
    console.print(textwrap.fill(text, min(console.width, _MAX_WIDTH)))


def _print_statement(console: Console, statement: str) -> None:
    prompt = ">>> "
    for line in _HIGHLIGHTER.highlight(statement).split():
        console.print(Text.assemble((prompt, "dim"), line))
        prompt = "... "


def _program_name() -> str:
    """Return a shell command that runs this program, even if the virtualenv is not activated."""
    if shutil.which("votequorum-ipc"):
        return "votequorum-ipc"
    if getattr(sys, "frozen", False):  # built with PyInstaller
        return shlex.quote(sys.argv[0])
    python = Path(sys.executable)
    if python.is_relative_to(Path.cwd()):
        python = python.relative_to(Path.cwd())
    if zipfile.is_zipfile(sys.argv[0]):  # built with `make pyz`
        return shlex.join([str(python), sys.argv[0]])
    return f"{shlex.quote(str(python))} -m votequorum_ipc"
