"""Warnings about repeated options, and about shell syntax without a shell."""

import click
import pytest

from votequorum_ipc.cli.common.mistakes import last_value, warn_about_shell_syntax


@pytest.mark.parametrize("line", ["a && b", "a||b", "a 'x' | b 'y'", "a; b", 'test "$QDEVICE_MEMBERS" != 2'])
def test_shell_syntax_warns(line, capfd):
    warn_about_shell_syntax(line)
    assert "without --shell" in capfd.readouterr().err


@pytest.mark.parametrize("line", ["sh -c 'a && b $QUORUM_STATE'", r'a "\"|" \;', "curl http://host/?a=1&b=2"])
def test_plain_arguments_do_not_warn(line, capfd):
    warn_about_shell_syntax(line)
    assert capfd.readouterr().err == ""


@pytest.mark.parametrize(
    ("values", "result", "warns"), [((), None, False), (("a", "a"), "a", False), (("a", "b"), "b", True)]
)
def test_last_value(values, result, warns, capfd):
    assert last_value(click.Context(click.Command("run")), click.Option(["--lock"]), values) == result
    assert ("--lock is repeated" in capfd.readouterr().err) == warns
