"""The progress display of `check`."""

from __future__ import annotations

import pytest

from votequorum_ipc.check import Progress
from votequorum_ipc.cli.check.progress import ProgressPrinter


@pytest.mark.parametrize(("is_terminal", "count"), [(True, 1), (False, 0)])
def test_progress_is_printed_only_on_a_tty(is_terminal, count, capsys, monkeypatch):
    """Each finding is printed once, even if several updates include it."""
    monkeypatch.setattr("sys.stderr.isatty", lambda: is_terminal)
    printer = ProgressPrinter()
    for states in (10, 20):
        printer(Progress(states, 5, 3, 1.0, found=(("split brain", "two sides"),)))
    printed = capsys.readouterr().err
    assert printed.count("split brain: two sides\n") == count
    assert printed.count("found 20 situations to check in 1 s, 5 to go") == count
