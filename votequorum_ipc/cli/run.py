"""`votequorum-ipc run`: runs a command only while this node has quorum."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from collections.abc import AsyncIterator
from typing import Final

import click
import trio

from .._process.inherited import environment_for_commands
from .._process.supervisor import FOR_THE_COMMAND, Task
from .._util.exception_groups import collapse_exception_group
from ..errors import CsError, InvalidParam
from ..ipc.backend import move_on_after
from ..ipc.blocking_backend import run_blocking
from ..qdevice.systemd import Notifier
from ..running.command import CommandEnded, GuardedCommand
from ..running.coroutine import STOP_WITHIN, make_permit
from ..running.permit import Permit
from ..running.runner import LAST_WORD, StillRuns, run_permitted
from .common import address_option, complain, printable, seconds_option
from .common.output import LossyOutput

OWN_FAILURE: Final = 125
"""The exit code when it is not the command's, as with env(1)."""

_END: Final = (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT)
"""These end `run` itself while the command does not run, and so does the end of its terminal."""


@click.command("run", context_settings={"allow_interspersed_args": False})
@click.option("--lock", metavar="NAME", help="Run COMMAND on one node of the cluster at a time.")
@seconds_option(
    "--stop-within", STOP_WITHIN, "How long COMMAND may take to end after SIGTERM; then it gets SIGKILL."
)
@click.option(
    "--cleanup",
    metavar="COMMAND",
    help="Ends what SIGKILL does not, such as a container. /bin/sh runs it when the other COMMAND has ended, "
    "which then gets SIGKILL after half the time.",
)
@click.option(
    "--fenced",
    is_flag=True,
    help="With --lock, accept a cluster in which two partitions may be quorate at once: lost nodes are "
    "switched off.",
)
@address_option
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
def command(
    lock: str | None,
    stop_within: float,
    cleanup: str | None,
    fenced: bool,
    address: str | None,
    command: tuple[str, ...],
) -> None:
    """Run COMMAND only while this node has quorum, or with --lock on one node at a time.

    When quorum is lost, COMMAND is ended with all its children, and started again when quorum is back. While
    nobody can tell, as when corosync restarts, it goes on for as long as an ordinary failover takes.

    COMMAND is also ended when run itself is killed or hangs. If COMMAND ends by itself, so does run.

    Exit codes: COMMAND's own; 64 wrong usage, 125 run failed, 126 COMMAND cannot be executed, 127 not found.
    """
    if fenced and lock is None:
        raise click.UsageError("--fenced is for --lock NAME")
    if not command[0]:
        raise click.UsageError("COMMAND is an empty word")
    try:
        permit = make_permit(lock, stop_within, fenced, address)
    except InvalidParam as error:
        raise click.UsageError(printable(str(error))) from None
    try:
        status = _Runner(permit, command, stop_within, cleanup).run()
    except OSError as error:
        complain(error.strerror or str(error))
        status = OWN_FAILURE
    sys.exit(status)


class _Runner:
    def __init__(
        self, permit: Permit, command: tuple[str, ...], stop_within: float, cleanup: str | None
    ) -> None:
        self._permit = permit
        self._name = command[0]
        self._output = LossyOutput()
        self._notifier = Notifier()
        self._signal: int | None = None
        """The signal that has ended `run` while no command was running."""
        self._command = GuardedCommand(
            Task(
                command,
                environment_for_commands(),
                stop_within,
                cleanup,
                say=lambda text: self._output.complain(f"{self._name} {text}"),
                ended_without_program=self._tell_for_run,
            )
        )

    def run(self) -> int:
        """Run to the end. Returns the exit code."""
        try:
            with collapse_exception_group(levels=float("inf")):
                return trio.run(self._main)
        except CommandEnded as ended:
            self._output.complain(f"{self._name} {ended}")
            return ended.status
        except (CsError, StillRuns) as error:
            self._output.complain(str(error))
            return OWN_FAILURE
        finally:
            self._command.close()

    async def _main(self) -> int:
        inherited = {
            number
            for number in {signal.SIGWINCH, *FOR_THE_COMMAND}
            if signal.getsignal(number) is not signal.SIG_IGN
        }
        with trio.open_signal_receiver(*inherited) as signals:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._notifier.keep_watchdog)
                nursery.start_soon(self._take_signals, signals, nursery.cancel_scope)
                await run_permitted(
                    self._permit, self._command.run, self._command.may_run_until, self._report
                )
        return (self._command.status or 0) if self._signal is None else 128 + self._signal

    async def _take_signals(self, signals: AsyncIterator[int], run: trio.CancelScope) -> None:
        """Forward signals to the command. SIGTERM ends `run`, as do others while there is no command."""
        async for number in signals:
            if self._command.running and number != signal.SIGTERM:
                self._command.forward(signal.Signals(number))
            elif number in _END or (number == signal.SIGHUP and os.isatty(0)):
                self._signal = None if self._command.running else number
                self._notifier.notify(STOPPING="1")
                run.cancel()

    def _report(self, decision: str, reason: str) -> None:
        what = "waits" if decision == "waits" else f"{self._name} {decision}"
        text = printable(f"{what}: {reason}")
        self._output.complain(text)
        self._notifier.notify(READY="1", STATUS=text)

    def _tell_for_run(self) -> None:
        """Tell other nodes that the command has ended. This runs in the guardian, after `run` was killed."""

        async def tell() -> None:
            with contextlib.suppress(CsError), move_on_after(LAST_WORD):
                await self._permit.ended_in_guardian()

        run_blocking(tell())
