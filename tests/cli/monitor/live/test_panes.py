"""The column widths of the node table."""

import pytest

from votequorum_ipc.cli.monitor.live.panes import NodeRow, nodes_table

LINKS = "1 up, 1 DOWN, 0.3 ms"
NAMES = ["production-database-node1.example.com", "db (the old one in the second rack)", "節点" * 10]


def table(name, width):
    rows = [
        NodeRow(1, f"{name} (1) *", "member", "1", "does not run", "this node"),
        NodeRow(1084752130, f"{name} (1084752130)", "member", "1", "-", LINKS),
        NodeRow(0, f"device {name}", "does not run", "0 of 15", "", ""),
    ]
    return [line.plain for line in nodes_table(rows, None, width, 10)[1:]]


@pytest.mark.parametrize("name", NAMES)
def test_wide_table_shows_whole_names(name):
    assert all(name in line for line in table(name, 120))


@pytest.mark.parametrize("name", NAMES)
def test_narrow_table_only_shortens_names(name):
    local, peer, device = table(name, 80)
    assert "… (1) * member" in local
    assert "… (1084752130) member" in peer
    assert LINKS in peer
    assert "… does not run 0 of 15" in device
