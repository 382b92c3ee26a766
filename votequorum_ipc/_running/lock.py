"""The `Permit` that implements `run --lock` and `run_while_quorate(lock=...)`.

`LockPermit` connects the state machine in `rules` to a cpg group (see `LockGroup`). There is no background
task, so the lease is renewed only while the caller awaits `next_permission`. If the connection to corosync is
lost, the lease remains valid until it expires, and the member rejoins under the same id.
"""

from __future__ import annotations

import contextlib
import logging
import math
import os
from collections.abc import Callable
from typing import Final

from .._runtime.backend import checkpoint
from .._runtime.silence import move_on_after_silence
from .._util.kernel import boottime
from ..errors import Access, CsError, InvalidParam, NotSupported, Security, TryAgain
from ..node._config.failover_times import FailoverTimes
from ..node.services import ReconnectBackoff, Reconnecting
from .group import LockGroup
from .permit import Permission
from .rules import HEARTBEAT, Contender, MessageKind, Terms
from .settings import Settings, read_settings

_RESPONSE_TIMEOUT: Final = 10.0
"""How long to wait for corosync to accept a connection and respond, in seconds."""

_RECHECK_INTERVAL: Final = 5.0
"""How often to reread an unsafe configuration, in seconds. No event reports the end of master_wins."""

_log = logging.getLogger("votequorum_ipc.running")  # The documented name, without the underscore.


class LockPermit:
    """A `Permit` that is granted to only one node at a time, and only in a quorate partition.

    Args:
        name: The name of the lock.
        stop_within: How long the command or function may take to stop, in seconds. This must be the same on
            all nodes.
        fenced: Pass True if the cluster fences failed nodes. This lets you use the lock even if the
            configuration allows two partitions to be quorate simultaneously. The lock doesn't wait for
            fencing, which must finish within `Terms.quiet_period` of a membership change.
        address: The address of corosync's services.
        warn: Called with each new warning about the configuration.
        fenced_option: How the user sets `fenced`, for messages.

    Raises:
        InvalidParam: The name or address is invalid, or `stop_within` is infinite.
    """

    def __init__(
        self,
        name: str,
        *,
        stop_within: float,
        fenced: bool = False,
        address: str | os.PathLike[str] | None = None,
        warn: Callable[[str], None] = _log.warning,
        fenced_option: str = "fenced=True",
    ) -> None:
        if stop_within == math.inf:
            raise InvalidParam(
                "stop_within must be finite when a lock is used; otherwise, other nodes would wait forever"
            )
        self._name = name
        self._address = address
        self._stop_within = stop_within
        self._fenced = fenced
        self._fenced_option = fenced_option
        self._warn = warn
        self._last_warning = ""
        default_terms = Terms(FailoverTimes.of({}).total, stop_within)
        self._contender = Contender(os.urandom(8).hex(), default_terms, boottime())
        self._reset_connection()
        self._next_tick = 0.0
        self._next_recheck = math.inf
        self._has_read_terms = False
        self._last_permission: Permission | None = None
        self._granted = False
        """Whether the caller has been given permission to run since the last release."""

    async def aclose(self) -> None:
        self._contender.on_disconnect(boottime())
        await self._group.aclose()

    async def next_permission(self) -> Permission:
        """See `Permit`.

        Raises:
            InvalidParam: The configuration is unsafe for a lock, or the holder uses a different
                `stop_within`.
            NotSupported: corosync is older than 3.1.0.
            Access: corosync rejected this user when we first tried to connect.
            Security: The server was running as an untrusted user when we first tried to connect.
        """
        await checkpoint()
        if self._group.current is None:
            await self._step()
        while True:
            if self._contender.fatal_error is not None:
                raise InvalidParam(self._contender.fatal_error)
            if self._contender.needs_release and not self._granted:
                # We won a lease and lost it again before we could report it. The caller never started the
                # work, so it won't call `release`.
                self._contender.on_work_stopped(boottime())
            permission = self._current_permission()
            if permission != self._last_permission:
                self._last_permission = permission
                if permission.deadline is not None:
                    self._granted = True
                return permission
            await self._step()

    def failover_time(self) -> float:
        return self._contender.terms.lease

    async def release(self, *, final: bool) -> None:
        """See `Permit`.

        If `final` is true, this waits until the group has been notified or the connection is lost.
        """
        self._last_permission = None
        self._granted = False
        self._contender.on_work_stopped(boottime(), final=final)
        if not final:
            return
        while self._group.current is not None and not self._contender.finished:
            await self._step()

    async def release_in_supervisor(self) -> None:
        """See `Permit`. Waits until the group has been notified."""
        # The inherited connections belong to the parent process.
        self._reset_connection()
        self._contender.on_disconnect(boottime())
        self._contender.on_work_stopped(boottime(), final=True)
        while not self._contender.finished:
            await self._step()

    def _current_permission(self) -> Permission:
        contender = self._contender
        if contender.deadline is not None and contender.renewal_obstacle:
            return Permission(contender.deadline, "the lock cannot be renewed", contender.renewal_obstacle)
        return Permission(contender.deadline, contender.reason)

    def _reset_connection(self) -> None:
        group = LockGroup(self._name, self._address)
        self._contender.names = group.names
        self._backoff = ReconnectBackoff()

        def on_lost(_: CsError) -> None:
            self._contender.on_disconnect(boottime())

        self._group = Reconnecting(self._backoff, group.connect, LockGroup.aclose, limits=(), lost=on_lost)

    async def _step(self) -> None:
        """Run until the next event or heartbeat, reconnecting first if necessary."""
        if self._group.current is None:
            await self._backoff.wait()
        self._contender.connection_error = await self._try_exchange()
        if self._contender.connection_error:
            self._contender.on_disconnect(boottime())
            await self._group.drop(self._group.current)

        now = boottime()
        if now >= self._next_tick:
            self._next_tick = now + HEARTBEAT
            self._contender.tick(now)
        if self._group.current is None:
            self._contender.outgoing.clear()

    async def _try_exchange(self) -> str:
        """Run `_exchange`. Return an error message if it failed, otherwise an empty string."""
        with move_on_after_silence(_RESPONSE_TIMEOUT):
            try:
                await self._group.call(self._exchange)
            except NotSupported:
                raise
            except CsError as error:
                if isinstance(error, Access | Security) and not self._has_read_terms:
                    raise
                return str(error)
            return ""
        return "corosync is not responding"

    async def _exchange(self, group: LockGroup) -> None:
        """Send the queued messages, then wait for events and dispatch them."""
        if group.config_changed or boottime() >= self._next_recheck:
            await self._read_terms(group)
        outgoing = self._contender.outgoing
        while outgoing:
            message = outgoing.pop(0)
            # If the configuration has changed, the timeouts in this message may be out of date. In that case,
            # don't claim the lock or renew the lease.
            if message.kind is MessageKind.STOPPED or not group.config_changed:
                await group.send(message)
        await group.wait(max(self._next_tick - boottime(), 0))
        group.dispatch(self._contender)

    async def _read_terms(self, group: LockGroup) -> None:
        """Check that the configuration is safe, and recompute the lock's timeouts from it.

        If corosync is busy, leave everything unchanged so that the next call tries again.
        """
        with contextlib.suppress(TryAgain), move_on_after_silence(HEARTBEAT):
            at_startup = not self._has_read_terms
            settings = await read_settings(group, self._stop_within, at_startup)
            self._contender.terms = settings.terms
            self._contender.majority_ring = settings.majority_ring
            if not self._fenced:
                self._check_safety(settings, at_startup)
            self._has_read_terms = True
            group.config_changed = False

    def _check_safety(self, settings: Settings, at_startup: bool) -> None:
        fenced_hint = (
            f" (or use {self._fenced_option} if your cluster always fences a lost node within "
            f"{math.floor(settings.terms.quiet_period)} s of the membership change; the lock does not wait "
            "for fencing)"
        )
        if at_startup and settings.warning and settings.has_two_nodes:
            self._contender.fatal_error = settings.warning + fenced_hint
            self._contender.set_unsafe(settings.warning + fenced_hint)
            return
        if settings.warning and settings.warning != self._last_warning:
            self._warn(settings.warning + fenced_hint)
        self._last_warning = settings.warning

        unsafe_reason = settings.unsafe_reason
        self._next_recheck = math.inf
        if unsafe_reason:
            self._next_recheck = boottime() + _RECHECK_INTERVAL
            unsafe_reason += fenced_hint
            # An unsafe configuration is fatal at startup, unless it includes a quorum device. In that case,
            # it may become safe once corosync has seen more nodes.
            if at_startup and not settings.terms.device:
                self._contender.fatal_error = unsafe_reason
        self._contender.set_unsafe(unsafe_reason)
