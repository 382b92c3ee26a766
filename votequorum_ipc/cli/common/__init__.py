"""What subcommands share: options, running, and reporting failures to people and programs.

Strategy: a command that asks only once runs in the calling thread (`run_without_loop`). One that follows or
serves runs under trio, whose import takes three times as long as everything that `status --json` needs.
"""

from __future__ import annotations

import contextlib
import gc
import math
import os
import signal
import sys
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any, Final, NoReturn, TypeVar

import click

from ..._util.exception_groups import collapse_exception_group
from ..._util.printing import json_text as json_text
from ..._util.printing import printable as printable
from ..._util.printing import utc_now as utc_now
from ..._util.printing import utc_text as utc_text
from ...errors import CsError, InvalidParam, Timeout

if TYPE_CHECKING:
    from ...votequorum import Votequorum

T = TypeVar("T")
FunctionT = TypeVar("FunctionT", bound=Callable[..., Any])

FAILED: Final = 1
"""The exit code for an error from corosync: `status` cannot tell whether there is quorum."""


class Subcommands(click.Group):
    """A group whose subcommands are modules with a `command`, imported when they are used."""

    def __init__(
        self, *args: Any, package: str, names: Sequence[str], earlier: Sequence[str] = (), **kwargs: Any
    ) -> None:
        """The names in `earlier` work, but are not listed."""
        super().__init__(*args, **kwargs)
        self.commands = dict.fromkeys(names)  # type: ignore[assignment] # click suggests a similar name
        self._package, self._earlier = package, earlier

    def list_commands(self, ctx: click.Context) -> list[str]:
        return [*self.commands]

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List each command with the first line of its docstring. To import them all would take a second."""
        import ast

        rows = []
        for name in self.commands:
            spec: Any = find_spec(f"{self._package}.{name}")
            body = ast.parse(spec.loader.get_source(spec.name)).body
            [function] = (
                node for node in body if isinstance(node, ast.FunctionDef) and node.name == "command"
            )
            rows.append((name, (ast.get_docstring(function) or "").split("\n")[0]))
        with formatter.section("Commands"):
            formatter.write_dl(rows)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in (*self.commands, *self._earlier):
            return None
        command: click.Command = import_module(f"{self._package}.{cmd_name}").command
        # See `main`, which stops collections until the imports are done.
        gc.freeze()
        gc.enable()
        return command


class Seconds(click.FloatRange):
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        seconds = float(super().convert(value, param, ctx))
        # no range excludes nan
        if math.isnan(seconds):
            self.fail(f"{value!r} is not a number", param, ctx)
        return seconds


def seconds_option(
    name: str,
    default: float | None,
    help_text: str,
    *short: str,
    least: float | None = None,
    most: float | None = None,
) -> Callable[[FunctionT], FunctionT]:
    """An option for a number of seconds: more than 0, or from `least` to `most`."""
    kind = Seconds(0, min_open=True) if least is None else Seconds(least, most)
    return click.option(
        *short, name, metavar="SECONDS", type=kind, default=default, show_default=True, help=help_text
    )


def _check_address(_context: click.Context, _option: click.Parameter, address: str | None) -> str | None:
    """Reject an invalid address as wrong usage; a valid one may still lead nowhere."""
    if address is not None:
        from ...addresses import locate

        try:
            locate("votequorum", address)
        except InvalidParam as error:
            raise click.BadParameter(printable(str(error))) from None
    return address


address_option: Final = click.option(
    "--address",
    metavar="ADDRESS",
    callback=_check_address,
    help="The daemon to use instead of corosync on this machine: @NAME for an abstract socket, or a path. "
    "{service} in it stands for each service's name; without that, an address ending in votequorum leads to "
    "the other services too.",
)
"""`--address`: the parameter `address`."""


def options(function: FunctionT) -> FunctionT:
    """The options `--json` and `--address` of every subcommand: the parameters `as_json` and `address`."""
    add_json = click.option("--json", "as_json", is_flag=True, help="Print JSON, for programs.")
    return add_json(address_option(function))


DEFAULT_TIMEOUT: Final = 10.0
"""How many seconds a command that only asks waits for corosync's answer."""

timeout_option: Final = seconds_option(
    "--timeout", DEFAULT_TIMEOUT, "Give up if there is no answer within SECONDS.", "-t"
)
"""`--timeout` of a command that asks one question: the parameter `timeout`."""


def run(main: Callable[[], Coroutine[Any, Any, T]], *, as_json: bool) -> T:
    """Run `main` under trio; a `CsError` ends the command with a one-line message and exit code 1."""
    import trio

    try:
        with collapse_exception_group(levels=math.inf):
            return trio.run(main)
    except CsError as error:
        fail(error, as_json=as_json)


def run_without_loop(main: Coroutine[Any, Any, T], *, as_json: bool, timeout: float | None = None) -> T:
    """Run `main` in this thread, without an event loop; a `CsError` ends the command as in `run`.

    So does a `main` that takes longer than `timeout` seconds.
    """
    from ...ipc.blocking_backend import run_blocking

    try:
        return run_blocking(main if timeout is None else _within(main, timeout))
    except CsError as error:
        fail(error, as_json=as_json)


MOST_VOTES: Final = 2**31 - 1
"""The most votes that corosync-quorumtool accepts; the daemon computes with an int."""


async def on_votequorum(address: str | None, call: Callable[[Votequorum], Awaitable[T]]) -> T:
    """Connect to votequorum, even if the address is that of another service, and let `call` use it."""
    from ...ipc import Address, sibling
    from ...votequorum import Votequorum

    where: Address = address
    with contextlib.suppress(InvalidParam):  # it leads to only one service: votequorum
        where = sibling(address, "votequorum")
    async with Votequorum.initialize(address=where) as votequorum:
        return await call(votequorum)


async def _within(main: Coroutine[Any, Any, T], seconds: float) -> T:
    from ...ipc.backend import move_on_after

    with move_on_after(seconds):
        return await main
    raise Timeout(
        f"corosync has not answered for {seconds:g} s: is it stopped, or waiting for other nodes or a quorum "
        "device? See its log, try again, or allow more time"
    )


async def until_interrupted(main: Callable[[], Awaitable[None]], *, hang_up: bool = False) -> None:
    """Run `main` to its end; Ctrl-C, SIGTERM and the end of its terminal cancel it without a failure.

    Without a terminal, SIGHUP asks a program to read its files again. It cancels `main` only with `hang_up`.
    """
    import trio

    from ...ipc.preload import survive_upgrades

    survive_upgrades()
    with contextlib.suppress(OSError):  # it has no terminal
        os.close(os.open("/dev/tty", os.O_RDONLY))
        hang_up = True
    received = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP}
    if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:  # `nohup` wants it to go on
        received.remove(signal.SIGHUP)
    with trio.open_signal_receiver(*received) as signals:
        async with trio.open_nursery() as nursery:

            async def watch() -> None:
                async for number in signals:
                    if number != signal.SIGHUP or hang_up:
                        nursery.cancel_scope.cancel()

            nursery.start_soon(watch)
            await main()
            nursery.cancel_scope.cancel()


def fail(error: CsError, *, as_json: bool) -> NoReturn:
    """End with exit code 1, and an error for people on stderr and for programs on stdout."""
    if as_json:
        from ...node.json_values import error_json

        print_answer({"error": error_json(error)})
    give_up(str(error))


def give_up(text: str) -> NoReturn:
    """End with one line on stderr and exit code 1."""
    complain(text)
    sys.exit(FAILED)


def complain(text: str, command: str = "") -> None:
    """Print one line to stderr, whatever is in `text`."""
    click.echo(f"{f'votequorum-ipc {command}'.rstrip()}: {printable(text)}", err=True)


def done(text: str, shape: dict[str, Any], *, as_json: bool) -> None:
    if as_json:
        print_answer(shape)
    else:
        click.echo(text)


def print_answer(shape: Mapping[str, Any]) -> None:
    """Print what corosync has answered as JSON, with the time."""
    print_json({"time": utc_now(), **shape})


def print_json(value: Any) -> None:
    """Print a JSON value on one line, unbuffered."""
    click.echo(json_text(value))
