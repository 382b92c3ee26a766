"""Stored data: released devices write these reasons to their records, so `health` must recognize them."""

import pytest

from votequorum_ipc.qdevice.reasons import has_lease_holder, is_failed_decision, is_unconfirmed_lease

UNCONFIRMED = (
    "node 1 holds the lease, but no other node has used the store yet, "
    "so a vote needs all nodes to be members"
)


@pytest.mark.parametrize(
    ("reason", "recognized_by"),
    [
        ("the vote callback returned False", set()),
        ("the decision took too long", set()),
        ("the lease is held by node 2, which is not in this partition", set()),
        ("the vote callback failed: OSError: the disk is gone", {is_failed_decision}),
        ("the decision took too long: the lease store is not responding", {is_failed_decision}),
        ("node 1 holds the lease", {has_lease_holder}),
        (
            "node 1 holds the lease, but the previous holder's votes may take 9 s to expire",
            {has_lease_holder},
        ),
        (UNCONFIRMED, {has_lease_holder, is_unconfirmed_lease}),
    ],
)
def test_released_wording(reason, recognized_by):
    checks = [is_failed_decision, has_lease_holder, is_unconfirmed_lease]
    assert {check for check in checks if check(reason)} == recognized_by
