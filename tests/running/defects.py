"""Deliberate bugs in the locking protocol, which the simulation must be able to detect.

Each defect is a context manager that disables one rule. If the simulation missed these bugs, we couldn't
trust it to find real ones.
"""

from __future__ import annotations

import contextlib
import dataclasses
import math
from collections.abc import Callable
from typing import Any, Final
from unittest import mock

from votequorum_ipc._running import settings
from votequorum_ipc._running.rules import Contender, Message, MessageKind, Terms, _Echo

from . import histories
from .histories import ScenarioContext, Work, World

Defect = Callable[[], contextlib.AbstractContextManager[Any]]


def single_echo_confirms() -> contextlib.AbstractContextManager[Any]:
    original = Contender._handle_echo

    def patched(self: Contender, message: Message, node: int, stay: Any, now: float) -> None:
        stay.last_echo = _Echo(message, -math.inf)
        original(self, message, node, stay, now)

    return mock.patch.object(Contender, "_handle_echo", patched)


def ring_id_ignored() -> contextlib.AbstractContextManager[Any]:
    original = Contender.on_message

    def patched(self: Contender, message: Message, node: int, now: float) -> None:
        original(
            self, dataclasses.replace(message, ring=self._ring_state and self._ring_state.ring), node, now
        )

    return mock.patch.object(Contender, "on_message", patched)


def quorum_ignored() -> contextlib.AbstractContextManager[Any]:
    original = Contender.on_quorum
    return mock.patch.object(
        Contender, "on_quorum", lambda self, ring, quorate, now: original(self, ring, True, now)
    )


def _survives_ring_change(*names: str) -> Defect:
    """Carry the named attributes of the ring state over into the next ring."""
    original = Contender._update_ring_state

    def patched(self: Contender, now: float) -> None:
        before = self._ring_state or getattr(self, "_before", None)
        original(self, now)
        self._before = before
        if self._ring_state is not None and before is not None and self._ring_state is not before:
            for name in names:
                setattr(self._ring_state, name, getattr(before, name))

    return lambda: mock.patch.object(Contender, "_update_ring_state", patched)


def lease_starts_on_receipt() -> contextlib.AbstractContextManager[Any]:
    original = Contender._handle_confirmed

    def patched(self: Contender, message: Message, stay: Any, now: float) -> None:
        original(self, dataclasses.replace(message, sent=now) if self.deadline else message, stay, now)

    return mock.patch.object(Contender, "_handle_confirmed", patched)


def peers_ignored() -> contextlib.AbstractContextManager[Any]:
    """Don't restart the quiet period when another member sends a message."""
    return mock.patch.object(Contender, "_handle_peer_message")


def claim_order_ignored() -> contextlib.AbstractContextManager[Any]:
    original = Contender._handle_peer_message

    def patched(self: Contender, message: Message, node: int, stay: Any, now: float) -> None:
        if message.kind is MessageKind.HOLD or stay.claimed_at is None:
            original(self, message, node, stay, now)

    return mock.patch.object(Contender, "_handle_peer_message", patched)


def any_member_releases() -> contextlib.AbstractContextManager[Any]:
    original = Contender._handle_stopped

    def patched(self: Contender, sender: str, now: float) -> None:
        if self._ring_state is not None:
            self._ring_state.holders = {sender: 0}
        original(self, sender, now)

    return mock.patch.object(Contender, "_handle_stopped", patched)


def peer_terms_ignored() -> contextlib.AbstractContextManager[Any]:
    return mock.patch.object(Contender, "_quiet_period", property(lambda self: self.terms.quiet_period))


def new_terms_not_applied() -> contextlib.AbstractContextManager[Any]:
    return mock.patch.object(Contender, "_apply_terms")


def _with_quiet_period(function: Callable[[Terms], float]) -> Defect:
    return lambda: mock.patch.object(Terms, "quiet_period", property(function))


def frozen_corosync_trusted() -> contextlib.AbstractContextManager[Any]:
    return mock.patch.object(Contender, "_distrust_quorum")


def frozen_corosync_trusted_on_join() -> contextlib.AbstractContextManager[Any]:
    original = Contender._handle_stopped

    def patched(self: Contender, sender: str, now: float) -> None:
        if self._ring_state is not None:
            self._ring_state.joined_at = -math.inf
        original(self, sender, now)

    return mock.patch.object(Contender, "_handle_stopped", patched)


def former_majority_trusted() -> contextlib.AbstractContextManager[Any]:
    def patched(self: Contender, now: float) -> bool:
        return now < self._distrust_until and self.majority_ring is None

    return mock.patch.object(Contender, "_distrusts_quorum", patched)


def quorate_minority_trusted() -> contextlib.AbstractContextManager[Any]:
    return mock.patch.object(settings, "_outvotes_the_rest", return_value=True)


def no_supervisor() -> contextlib.AbstractContextManager[Any]:
    original = World._enforce_deadline

    def patched(self: World, work: Work) -> None:
        if work.member.alive and not work.member.frozen:
            original(self, work)
        else:
            self.after(1.0, self._enforce_deadline, work)

    return mock.patch.object(World, "_enforce_deadline", patched)


DEFECTS: Final[dict[str, tuple[Defect, Callable[[ScenarioContext], None]]]] = {
    "a single echo confirms the lease": (single_echo_confirms, histories.thawed_for_a_moment),
    "a message's ring id is ignored": (ring_id_ignored, histories.frozen_soon_after_a_reload),
    "quorum is ignored": (quorum_ignored, histories.healed_late),
    "the quiet period survives a ring change": (
        _survives_ring_change("quiet_since"),
        histories.waiter_changes_sides,
    ),
    "a release survives a ring change": (_survives_ring_change("released"), histories.unheard_claim),
    "a claim survives a ring change": (
        _survives_ring_change("claimed_at", "claim_won"),
        histories.unheard_claim,
    ),
    "the lease starts when its echo arrives": (
        lease_starts_on_receipt,
        histories.thawed_for_a_moment,
    ),
    "peer messages are ignored": (peers_ignored, histories.frozen_run),
    "the order of claims is ignored": (claim_order_ignored, histories.killed_run),
    "any member can release the lock": (any_member_releases, histories.unheard_claim_after_waiting),
    "the peers' terms are ignored": (
        peer_terms_ignored,
        histories.frozen_after_a_reload,
    ),
    "new terms are not applied": (
        new_terms_not_applied,
        histories.frozen_soon_after_a_reload,
    ),
    "the quiet period omits stop_within": (
        _with_quiet_period(lambda terms: terms.lease + terms.device + 1),
        histories.healed_soon,
    ),
    "the quiet period omits the lease": (
        _with_quiet_period(lambda terms: terms.stop_within + terms.device + 1),
        histories.healed_soon,
    ),
    "the quiet period omits the device's vote": (
        _with_quiet_period(lambda terms: terms.lease + terms.stop_within + 1),
        histories.alone_with_the_device,
    ),
    "a frozen corosync is trusted": (frozen_corosync_trusted, histories.both_frozen),
    "a new member trusts a frozen corosync": (
        frozen_corosync_trusted_on_join,
        histories.started_while_frozen,
    ),
    "a majority survives a ring change": (former_majority_trusted, histories.both_frozen),
    "a quorate minority is trusted": (quorate_minority_trusted, histories.cold_start),
    "the command has no supervisor": (no_supervisor, histories.frozen_run),
}
"""Maps each defect's name to its context manager and the scenario that exposes it most quickly."""
