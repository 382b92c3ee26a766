"""`run_while_quorate`: a coroutine function that runs only where there is quorum, under trio and asyncio.

Strategy: cancelling is all that an event loop can do, and a function may ignore it, or block the loop. So the
kernel kills the process when the work outlasts its time. Nothing in the process can delay that.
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
from typing import Final, TypeVar

from .._util.kernel import KillTimer
from .._util.printing import printable
from ..errors import InvalidParam
from .lock import LockPermit
from .permit import Permit, QuorumPermit
from .runner import run_permitted

T = TypeVar("T")

STOP_WITHIN: Final = 10.0
"""How many seconds work has to end, by default."""

_SHOW: Final = signal.SIGRTMAX
"""With this signal, the process shows on stderr what it does, before it is killed."""

_log = logging.getLogger(__package__)


async def run_while_quorate(
    work: Callable[..., Awaitable[T]],
    *args: object,
    lock: str | None = None,
    stop_within: float = STOP_WITHIN,
    fenced: bool = False,
    watchdog: bool = True,
    address: str | os.PathLike[str] | None = None,
) -> T:
    """Run `await work(*args)` while this node has quorum; with `lock`, on one node of the cluster at a time.

    ```python
    await run_while_quorate(serve_requests, lock="requests")
    ```

    `work` is started when there is quorum, and cancelled when quorum is lost. When it has ended, it waits for
    quorum and is started again: there are never two. While nobody can tell, as when corosync restarts, it
    goes on for as long as an ordinary failover takes, and no longer. When `work` ends by itself, this returns
    its result, or raises what it raised. Each decision is logged with its reason, by the logger
    "votequorum_ipc.running": as a warning if `work` waits or has to end.

    - A cancelled `work` has `stop_within` seconds to end. If it takes longer, the kernel kills this process
      (SIGKILL), because the other nodes go on by then. A traceback on stderr shows what it did.
    - Code that blocks the event loop for more than about 17 s, an ordinary failover and `stop_within`, is
      ended in the same way, also while there is quorum. Run such code in a thread.
    - Processes that `work` has started are not killed: `votequorum-ipc run` ends those too.
    - With `watchdog=False` nothing is killed.

    `lock` is a name; whoever runs the same on other nodes takes part. `fenced` accepts a cluster in which two
    partitions may be quorate at once, because something else switches lost nodes off.

    `address` is where corosync's services are, as for `watch_quorum`. Raises `Access` if this user may not
    ask corosync, and `InvalidParam` for an invalid argument.
    """
    if not callable(work):
        raise TypeError("give the function itself: run_while_quorate(work), not work()")
    if not isinstance(stop_within, Real) or not stop_within > 0:
        raise InvalidParam(f"stop_within is a positive number of seconds: not {stop_within!r}")
    permit = make_permit(lock, stop_within, fenced, address)
    with contextlib.ExitStack() as stack:
        timers = []
        if watchdog:
            # It stays registered: another run in this process may still need it.
            faulthandler.register(_SHOW, file=2)
            for number, before in ((_SHOW, 0.1), (signal.SIGKILL, 0.0)):
                timers.append((stack.enter_context(contextlib.closing(KillTimer(number))), before))

        def may_run_until(when: float) -> None:
            for timer, before in timers:
                timer.set(when + stop_within - before)

        return await run_permitted(permit, functools.partial(work, *args), may_run_until, _report)


def _report(decision: str, reason: str) -> None:
    """Log a decision. Python prints warnings also where no logging is set up: nobody waits without a word."""
    level = logging.WARNING if decision in ("waits", "ends") else logging.INFO
    _log.log(level, "%s: %s", decision, printable(reason))


def make_permit(
    lock: str | None, stop_within: float, fenced: bool, address: str | os.PathLike[str] | None
) -> Permit:
    """For this node, or with a lock for one node at a time. Raises `InvalidParam` for a wrong argument."""
    if lock is None:
        return QuorumPermit(address)
    if not isinstance(lock, str):
        raise InvalidParam(f"lock is a name, a str, not {lock!r}")
    return LockPermit(lock, stop_within=stop_within, fenced=fenced, address=address)
