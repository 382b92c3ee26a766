"""Run an async function only while the node is quorate, under trio or asyncio.

An event loop cannot force a function to stop: the function may ignore the cancellation or block the loop. We
therefore set a kernel timer that kills the process if the function hasn't stopped in time. Nothing in the
process can delay the timer.
"""

from __future__ import annotations

import contextlib
import faulthandler
import functools
import logging
import os
import signal
from collections.abc import Awaitable, Callable
from numbers import Real
from typing import Final

from .._util.kernel import KillTimer, boottime, prepare_fatal_signal
from .._util.printing import printable
from ..errors import InvalidParam
from .lock import LockPermit
from .permit import Permit, QuorumPermit
from .runner import Action, run_permitted

STOP_WITHIN: Final = 10.0
"""The default time that a command or function is given to stop, in seconds."""

_TRACEBACK_LEAD_TIME: Final = 0.1
"""The traceback is printed this many seconds before the process is killed."""

_STDERR_FD: Final = 2

_log = logging.getLogger("votequorum_ipc.running")  # The documented name, without the underscore.


async def run_while_quorate[*ArgsT, T](
    work: Callable[[*ArgsT], Awaitable[T]],
    *args: *ArgsT,
    lock: str | None = None,
    stop_within: float = STOP_WITHIN,
    fenced: bool = False,
    watchdog: bool = True,
    address: str | os.PathLike[str] | None = None,
) -> T:
    """Run `await work(*args)` while this node is quorate. If `lock` is given, run it on one node at a time.

    ```python
    await run_while_quorate(serve_requests, lock="requests")
    ```

    `work` is started when the node is quorate, and cancelled when quorum is lost. It is restarted when quorum
    returns, but never before the previous call has finished. While quorum is unknown, for example while
    corosync restarts, `work` keeps running, but for no longer than a failover normally takes.

    Whatever `work` starts must have ended when it exits, because the lock is then released and the watchdog
    disarmed. That includes threads, detached tasks, child processes and the open connections of an asyncio
    server. In particular, a cancelled `asyncio.to_thread` leaves its thread running; see "Run blocking code"
    in docs/library/run-while-quorate.md.

    The "votequorum_ipc.running" logger reports when and why `work` starts, stops or has to wait. The messages
    about waiting and stopping are warnings.

    Unless `watchdog` is false, there are two cases in which this process prints a traceback to stderr and is
    then killed with SIGKILL:

    - `work` takes more than `stop_within` seconds to finish after this function has cancelled it. The other
      nodes may have taken over by then. With a `lock`, if a stall has delayed the cancellation, the delay
      counts too. A cancellation by the caller doesn't start this timer.
    - The event loop is blocked for longer than a normal failover plus `stop_within` (about 20 s in total for
      three nodes by default), even while the node is quorate. Under trio, the same limit applies to the time
      that `work` takes to finish after the caller has cancelled it, because quorum is no longer tracked.
      Under asyncio, it applies once all tasks have been cancelled, as when `asyncio.run` exits.

    Both limits include any time during which the machine is suspended or the process is stopped by a signal.
    If a limit expires during that time, the process is killed without a traceback.

    pid 1, such as the main process of a container, can't send itself SIGKILL. It gets signal 63 instead, and
    exits with that status. Signal 62 prints its traceback. It must not handle, block or wait for these
    signals during the call. If it is stopped when a limit expires, it exits as soon as it continues.

    Child processes started by `work` are not killed. Use `votequorum-ipc run` if you need that.

    Args:
        work: An async function.
        *args: Positional arguments for `work`.
        lock: The name of a cluster-wide lock. If several callers use the same name, only one of them runs
            `work` at a time.
        stop_within: How long to wait for `work` to finish after cancelling it, in seconds.
        fenced: Pass True if your cluster fences failed nodes. This lets you use `lock` even if the
            configuration allows two partitions to be quorate simultaneously. The lock does not wait for
            fencing. After a membership change, fencing must finish within corosync's token and consensus
            timeouts plus `stop_within` plus 3 s, or two nodes run `work`.
        watchdog: Whether to kill the process if `work` does not stop in time. A lock needs the watchdog:
            without it, another node can take over while `work` is still running here.
        address: The address of corosync's services; see `watch_quorum`.

    Returns:
        The result of `work`, once it finishes without having been cancelled. Any exception raised by `work`
        propagates to the caller.

    Raises:
        Access: corosync does not accept connections from this user.
        InvalidParam: An argument is invalid, or the cluster's configuration is unsafe for a lock.
        NotSupported: `lock` was given, and corosync is older than 3.1.0.
        OSError: The watchdog timer could not be created.
    """
    if not callable(work):
        raise TypeError(f"work must be an async function, got {work!r}; pass the function without calling it")
    if not isinstance(stop_within, Real) or not stop_within > 0:
        raise InvalidParam(f"stop_within must be a positive number of seconds, got {stop_within!r}")
    permit = make_permit(lock, stop_within, fenced, address)
    call = functools.partial(work, *args)
    if not watchdog:
        return await run_permitted(permit, call, lambda deadline: None, _report)
    with contextlib.closing(_Watchdog(stop_within, forgive_stalls=lock is None)) as timers:
        return await run_permitted(permit, call, timers.set_deadline, _report)


def make_permit(
    lock: str | None,
    stop_within: float,
    fenced: bool,
    address: str | os.PathLike[str] | None,
    warn: Callable[[str], None] = _log.warning,
    fenced_option: str = "fenced=True",
) -> Permit:
    """Return a `LockPermit` if `lock` is given, otherwise a `QuorumPermit`.

    Raises:
        InvalidParam: An argument is invalid.
    """
    if lock is None:
        return QuorumPermit(address)
    if not isinstance(lock, str):
        raise InvalidParam(f"lock must be a str, got {lock!r}")
    return LockPermit(
        lock, stop_within=stop_within, fenced=fenced, address=address, warn=warn, fenced_option=fenced_option
    )


class _Watchdog:
    """Kills this process `stop_within` seconds after the most recently set deadline.

    With `forgive_stalls`, a deadline that has already passed counts from the time at which it is set.

    This must not be a generator. If a program abandons its task, the garbage collector could finalize the
    generator, and so delete the timers, before the coroutine that still has to disarm them.
    """

    def __init__(self, stop_within: float, *, forgive_stalls: bool = False) -> None:
        self._stop_within = stop_within
        self._forgive_stalls = forgive_stalls
        fatal_signal = prepare_fatal_signal()
        traceback_signal = _traceback_signal(fatal_signal)
        # The handler is never unregistered, because a concurrent call may still need it.
        faulthandler.register(traceback_signal, file=_STDERR_FD)
        with contextlib.ExitStack() as stack:
            self._traceback_timer = stack.enter_context(contextlib.closing(_create_timer(traceback_signal)))
            self._kill_timer = stack.enter_context(contextlib.closing(_create_timer(fatal_signal)))
            self._cleanup = stack.pop_all()

    def set_deadline(self, deadline: float) -> None:
        if self._forgive_stalls:
            deadline = max(deadline, boottime())
        self._traceback_timer.set(deadline + self._stop_within - _TRACEBACK_LEAD_TIME)
        self._kill_timer.set(deadline + self._stop_within)

    def close(self) -> None:
        self._cleanup.close()


def _traceback_signal(fatal_signal: int) -> int:
    if fatal_signal == signal.SIGKILL:
        return signal.SIGRTMAX
    # If both signals are pending, as after SIGCONT, the handler of the higher one runs first. That must not
    # be the traceback, which can block on stderr while the other threads keep working.
    return fatal_signal - 1


def _create_timer(signum: int) -> KillTimer:
    try:
        return KillTimer(signum)
    except OSError as error:
        raise OSError(
            error.errno,
            f"cannot create the watchdog timer: timer_create failed: {error.strerror}; "
            "check the seccomp profile and RLIMIT_SIGPENDING, or pass watchdog=False",
        ) from None


def _report(action: Action, reason: str) -> None:
    # Python prints warnings even if logging is not configured, so the user always sees why we are waiting.
    level = logging.INFO
    if action in (Action.WAIT, Action.STOP):
        level = logging.WARNING
    _log.log(level, "%s: %s", action, printable(reason))
