"""Stored data: the wording of `Ballot.reason`, and the code that recognizes it.

A device's record (see `record`) has no other field that says why the device voted as it did. `health` and the
exporter read the records of other releases, so the strings that the functions below look for must not change.
"""

from __future__ import annotations

from typing import Final

SAID_YES: Final = "the vote callback returned True"
SAID_NO: Final = "the vote callback returned False"
LATE: Final = "the decision took too long"
CHANGED: Final = "the membership changed before the vote could be cast"
HELD_BACK: Final = "the yes is held back until corosync's token arrives"

DECISION_FAILED: Final = "the vote callback failed"
"""The start of the reason if the callback has raised an exception."""

STORE_HUNG: Final = f"{LATE}: the lease store is not responding"
"""The reason if a `Lease` has missed its deadline."""

HOLDS_LEASE: Final = "holds the lease"
"""Part of `Lease.reason` in the holder's partition."""

NOT_CONFIRMED: Final = "no other node has used the store yet, so a vote needs all nodes to be members"
"""The end of `Lease.reason` while the store only has its first record."""


def is_failed_decision(reason: str) -> bool:
    """Return whether the vote callback raised an exception, or a `Lease`'s store didn't respond."""
    return reason.startswith((DECISION_FAILED, STORE_HUNG))


def has_lease_holder(reason: str) -> bool:
    """Return whether the device uses a `Lease` whose holder is in this partition."""
    return HOLDS_LEASE in reason


def is_unconfirmed_lease(reason: str) -> bool:
    """Return whether the device uses a `Lease` whose store no other node has used."""
    return reason.endswith(NOT_CONFIRMED)
