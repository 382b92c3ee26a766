"""Helpers that print results and errors as text or JSON."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import Any, Final, NoReturn

import click

from ..._util.printing import json_text, printable, utc_now
from ...errors import CsError
from ...node._formatting.json_values import error_json

FAILED: Final = 1
"""Exit status for an error. For `status`, it means that the quorum state is unknown."""


def fail(error: CsError, *, as_json: bool) -> NoReturn:
    """Print `error` to stderr and exit with status 1. With `as_json`, also print it to stdout as JSON."""
    if as_json:
        print_json_result({"error": error_json(error)})
    exit_with_error(str(error))


def exit_with_error(text: str) -> NoReturn:
    """Print a one-line message to stderr and exit with status 1."""
    print_error(text)
    sys.exit(FAILED)


def print_error(text: str, command: str = "") -> None:
    """Print a one-line message to stderr, with control characters escaped.

    Args:
        text: The message.
        command: The subcommand to name in the prefix, if any.
    """
    prefix = f"votequorum-ipc {command}".rstrip()
    click.echo(f"{prefix}: {printable(text)}", err=True)


def print_result(text: str, values: Mapping[str, Any], *, as_json: bool) -> None:
    """Print `values` as JSON if `as_json` is true, and `text` otherwise."""
    if as_json:
        print_json_result(values)
    else:
        click.echo(text)


def print_json_result(values: Mapping[str, Any]) -> None:
    """Print `values` as a JSON object, with the current time added under "time"."""
    print_json({"time": utc_now(), **values})


def print_json(value: Any) -> None:
    """Print `value` as one line of JSON and flush stdout."""
    click.echo(json_text(value))
