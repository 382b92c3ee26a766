"""Our parser rejects a faulty file for the same reason as corosync."""

from __future__ import annotations

import pytest

from tests.cluster.corosync_conf.rule_table import ACCEPTED, REFUSED, STARTED, TWO, UDP, conf
from votequorum_ipc.cluster import ConfigurationError
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf


@pytest.mark.parametrize("name", REFUSED)
def test_refusal_has_corosyncs_reason(name, reference_parser):
    content = REFUSED[name].content
    if REFUSED[name].needs_start:
        refusal = reference_parser.read(content).refusal
    else:
        refusal = reference_parser.validate(content)
    with pytest.raises(ConfigurationError) as raised:
        parse_corosync_conf(content)
    assert (REFUSED[name].logged or raised.value.reason) in refusal


def test_multicast_node_without_address_is_absent(reference_parser):
    """The file is valid on the other node."""
    content = conf(UDP, nodes=[("nodeid: 1", "name: 10.77.0.1"), TWO])
    reason = "No multicast address specified for interface 0"
    assert reason in reference_parser.read(content).refusal
    parsed = parse_corosync_conf(content)
    assert parsed.absent == (1,)
    assert reason in parsed.warnings[0]


@pytest.mark.parametrize("name", ACCEPTED)
def test_borderline_file_is_accepted(name, reference_parser):
    assert reference_parser.validate(ACCEPTED[name]) == ""
    if name in STARTED:
        assert reference_parser.read(ACCEPTED[name]).refusal == ""
    assert parse_corosync_conf(ACCEPTED[name]).absent == ()
