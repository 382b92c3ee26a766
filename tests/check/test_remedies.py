"""Tests for the remedies that `check` suggests."""

from __future__ import annotations

import pytest

from votequorum_ipc.check import check
from votequorum_ipc.check.qdevice_keys import device_kind
from votequorum_ipc.check.remedies import with_remedies
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf

from .configurations import conf


@pytest.mark.parametrize(
    ("net", "helps"), [(("host: q",), True), ((), False), (("host: q", "tls: 2"), False)]
)
def test_suggests_that_qdevice_should_have_one_vote(net: tuple[str, ...], helps: bool) -> None:
    """The remedy is offered only if nothing else prevents corosync-qdevice from starting."""
    config = parse_corosync_conf(
        conf(3, "device {", "model: net", "net {", "port: 5403", *net, "}", "}")
    ).cluster
    [bad] = with_remedies(check(config, device=device_kind(config)), seconds=5).bad
    assert ("set the quorum device's votes to 1" in [one.text for one in bad.remedies]) is helps
