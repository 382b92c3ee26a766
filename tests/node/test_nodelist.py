"""Tests parsing of the node list from cmap keys."""

from __future__ import annotations

from votequorum_ipc.node._config.nodelist import listed_nodes


def test_address_falls_back_to_lowest_link() -> None:
    keys = {"nodeid": 7, "name": "seven", "ring3_addr": "10.0.3.7", "ring1_addr": "10.0.1.7"}
    nodes = listed_nodes({f"nodelist.node.0.{word}": value for word, value in keys.items()})
    assert nodes == {7: ("seven", "10.0.1.7")}
