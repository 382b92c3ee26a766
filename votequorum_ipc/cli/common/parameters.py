"""Options and parameter types that several subcommands use."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, Final

import click

from ..._addresses import locate
from ..._util.printing import printable
from ...errors import InvalidParam

DEFAULT_TIMEOUT: Final = 10.0
"""Default timeout of one-shot commands, in seconds."""

MAX_VOTES: Final = 2**31 - 1
"""The maximum number of votes. corosync-quorumtool has the same limit, because the daemon uses a C `int`."""


class Seconds(click.FloatRange):
    """A `click.FloatRange` that also rejects NaN, which would otherwise pass the range check."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        seconds = float(super().convert(value, param, ctx))
        if math.isnan(seconds):
            self.fail(f"{value!r} is not a number", param, ctx)
        return seconds


def seconds_option[FunctionT: Callable[..., Any]](
    name: str,
    default: float | None,
    help_text: str,
    *short: str,
    minimum: float | None = None,
    maximum: float | None = None,
) -> Callable[[FunctionT], FunctionT]:
    """Return a decorator that adds an option for a duration in seconds.

    Args:
        name: The long option, such as "--timeout".
        default: The default value, which is shown in the help.
        help_text: The description for `--help`.
        *short: Short aliases, such as "-t".
        minimum: The inclusive lower bound. By default, the value must be greater than 0.
        maximum: The inclusive upper bound.
    """
    value_type = Seconds(minimum or 0, maximum, min_open=minimum is None)
    return click.option(
        *short, name, metavar="SECONDS", type=value_type, default=default, show_default=True, help=help_text
    )


def _validate_address(_context: click.Context, _option: click.Parameter, address: str | None) -> str | None:
    """Reject a malformed address as a usage error. This does not check that a daemon is listening."""
    if address is not None:
        try:
            locate("votequorum", address)
        except InvalidParam as error:
            raise click.BadParameter(printable(str(error))) from None
    return address


address_option: Final = click.option(
    "--address",
    metavar="ADDRESS",
    callback=_validate_address,
    help="Connect to this socket instead of the local corosync: a path, or @NAME for an abstract socket. "
    "{service} is replaced by the service name. If ADDRESS does not contain {service}, it must end in "
    "'votequorum' so that the addresses of the other services can be derived from it.",
)

timeout_option: Final = seconds_option(
    "--timeout", DEFAULT_TIMEOUT, "Fail if corosync does not respond within SECONDS.", "-t"
)

_json_option: Final = click.option("--json", "as_json", is_flag=True, help="Print JSON instead of text.")


def options[FunctionT: Callable[..., Any]](function: FunctionT) -> FunctionT:
    """Add `--json` and `--address` to a command, as the parameters `as_json` and `address`."""
    return _json_option(address_option(function))
