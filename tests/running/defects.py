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

from votequorum_ipc.running.rules import Contender, Message, MessageKind, Terms, _Echo

from . import histories
from .histories import ScenarioContext, Work, World

Defect = Callable[[], contextlib.AbstractContextManager[Any]]


def one_message_is_a_proof() -> contextlib.AbstractContextManager[Any]:
    came_back = Contender._handle_echo

    def alone(self: Contender, message: Message, node: int, stay: Any, now: float) -> None:
        stay.last_echo = _Echo(message, -math.inf)
        came_back(self, message, node, stay, now)

    return mock.patch.object(Contender, "_handle_echo", alone)


def messages_count_in_any_ring() -> contextlib.AbstractContextManager[Any]:
    heard = Contender.on_message

    def anywhere(self: Contender, message: Message, node: int, now: float) -> None:
        heard(self, dataclasses.replace(message, ring=self._ring_state and self._ring_state.ring), node, now)

    return mock.patch.object(Contender, "on_message", anywhere)


def quorum_does_not_matter() -> contextlib.AbstractContextManager[Any]:
    decided = Contender.on_quorum
    return mock.patch.object(
        Contender, "on_quorum", lambda self, ring, quorate, now: decided(self, ring, True, now)
    )


def _outlasts_a_ring(*names: str) -> Defect:
    """Carry the named attributes of the ring state over into the next ring."""
    settle = Contender._update_ring_state

    def continued(self: Contender, now: float) -> None:
        before = self._ring_state or getattr(self, "_before", None)
        settle(self, now)
        self._before = before
        if self._ring_state is not None and before is not None and self._ring_state is not before:
            for name in names:
                setattr(self._ring_state, name, getattr(before, name))

    return lambda: mock.patch.object(Contender, "_update_ring_state", continued)


def a_lease_begins_when_its_proof_is_here() -> contextlib.AbstractContextManager[Any]:
    proven = Contender._handle_confirmed

    def later(self: Contender, message: Message, stay: Any, now: float) -> None:
        proven(self, dataclasses.replace(message, sent=now) if self.deadline else message, stay, now)

    return mock.patch.object(Contender, "_handle_confirmed", later)


def others_are_not_heard() -> contextlib.AbstractContextManager[Any]:
    """Don't restart the quiet period when another member sends a message."""
    return mock.patch.object(Contender, "_handle_peer_message")


def the_order_of_claims_does_not_matter() -> contextlib.AbstractContextManager[Any]:
    heard = Contender._handle_peer_message

    def only_holders(self: Contender, message: Message, node: int, stay: Any, now: float) -> None:
        if message.kind is MessageKind.HOLD or stay.claimed_at is None:
            heard(self, message, node, stay, now)

    return mock.patch.object(Contender, "_handle_peer_message", only_holders)


def anybody_frees_the_lock() -> contextlib.AbstractContextManager[Any]:
    heard = Contender._handle_stopped

    def believing(self: Contender, sender: str, now: float) -> None:
        if self._ring_state is not None:
            self._ring_state.holders = {sender: 0}
        heard(self, sender, now)

    return mock.patch.object(Contender, "_handle_stopped", believing)


def the_terms_of_others_do_not_matter() -> contextlib.AbstractContextManager[Any]:
    return mock.patch.object(Contender, "_quiet_period", property(lambda self: self.terms.quiet_period))


def a_lease_outlasts_longer_timeouts() -> contextlib.AbstractContextManager[Any]:
    return mock.patch.object(Contender, "_apply_terms")


def _quiet(function: Callable[[Terms], float]) -> Defect:
    return lambda: mock.patch.object(Terms, "quiet_period", property(function))


def a_frozen_corosync_is_believed() -> contextlib.AbstractContextManager[Any]:
    return mock.patch.object(Contender, "_distrust_quorum")


def a_newcomer_believes_a_frozen_corosync() -> contextlib.AbstractContextManager[Any]:
    heard = Contender._handle_stopped

    def believing(self: Contender, sender: str, now: float) -> None:
        if self._ring_state is not None:
            self._ring_state.joined_at = -math.inf
        heard(self, sender, now)

    return mock.patch.object(Contender, "_handle_stopped", believing)


def nobody_ends_the_work_of_a_lost_run() -> contextlib.AbstractContextManager[Any]:
    guard = World._guard

    def alone(self: World, work: Work) -> None:
        if work.member.alive and not work.member.frozen:
            guard(self, work)
        else:
            self.after(1.0, self._guard, work)

    return mock.patch.object(World, "_guard", alone)


DEFECTS: Final[dict[str, tuple[Defect, Callable[[ScenarioContext], None]]]] = {
    "one message is a proof": (one_message_is_a_proof, histories.thawed_for_a_moment),
    "messages count in any ring": (messages_count_in_any_ring, histories.frozen_soon_after_a_reload),
    "quorum does not matter": (quorum_does_not_matter, histories.healed_late),
    "the quiet time outlasts a ring": (_outlasts_a_ring("quiet_since"), histories.waiter_changes_sides),
    "what was free stays free": (_outlasts_a_ring("released"), histories.unheard_claim),
    "a claim outlasts a ring": (_outlasts_a_ring("claimed_at", "claim_won"), histories.unheard_claim),
    "a lease begins when its proof is here": (
        a_lease_begins_when_its_proof_is_here,
        histories.thawed_for_a_moment,
    ),
    "others are not heard": (others_are_not_heard, histories.frozen_run),
    "the order of claims does not matter": (the_order_of_claims_does_not_matter, histories.killed_run),
    "anybody frees the lock": (anybody_frees_the_lock, histories.unheard_claim_after_waiting),
    "the terms of others do not matter": (
        the_terms_of_others_do_not_matter,
        histories.frozen_after_a_reload,
    ),
    "a lease outlasts longer timeouts": (
        a_lease_outlasts_longer_timeouts,
        histories.frozen_soon_after_a_reload,
    ),
    "no time for the work to end": (
        _quiet(lambda terms: terms.lease + terms.device + 1),
        histories.healed_soon,
    ),
    "no time for the lease to end": (
        _quiet(lambda terms: terms.stop_within + terms.device + 1),
        histories.healed_soon,
    ),
    "no time for the device's vote": (
        _quiet(lambda terms: terms.lease + terms.stop_within + 1),
        histories.alone_with_the_device,
    ),
    "a frozen corosync is believed": (a_frozen_corosync_is_believed, histories.both_frozen),
    "a newcomer believes a frozen corosync": (
        a_newcomer_believes_a_frozen_corosync,
        histories.started_while_frozen,
    ),
    "nobody ends the work of a lost run": (nobody_ends_the_work_of_a_lost_run, histories.frozen_run),
}
"""Maps each defect's name to its context manager and the scenario that exposes it most quickly."""
