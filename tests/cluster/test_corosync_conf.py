"""Tests of the corosync.conf parser.

The parser must produce the same configuration as corosync. If corosync would reject the file, the parser must
report the same error, along with a line number and a suggested fix.

`test_conf_parser.py` compares the parser with a real corosync daemon.
"""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

from harness.cluster import three_nodes
from harness.config import Config, Device, Node
from tests.against_corosync.simulator import as_model
from votequorum_ipc import Cmap
from votequorum_ipc.cluster import ConfigurationError, TieBreaker
from votequorum_ipc.cluster.corosync_conf import AS_SIMULATED, CorosyncConf, parse_corosync_conf, totem
from votequorum_ipc.testing import simulated_cluster

TOTEM = "totem {\n version: 2\n}\n"
NODES = """nodelist {
 node {
  nodeid: 1
  ring0_addr: 192.0.2.1
 }
 node {
  nodeid: 2
  ring0_addr: 192.0.2.2
 }
}
"""
QUORUM = "quorum {\n provider: corosync_votequorum\n}\n"
CONF = TOTEM + NODES + QUORUM


def with_options(*options: str) -> str:
    """Return the sample file with extra lines in its quorum section."""
    return CONF.replace("votequorum\n}", "\n ".join(["votequorum", *options]) + "\n}")


def refusal(text: str | bytes) -> ConfigurationError:
    """Return the error that the parser raises for a file."""
    with pytest.raises(ConfigurationError) as refused:
        parse_corosync_conf(text)
    return refused.value


@pytest.mark.parametrize(
    "config",
    [
        Config(),
        Config(nodes=three_nodes(), device=Device(votes=2)),
        Config(nodes=(Node(1, votes=3), Node(7, name="seven", votes=0)), quorum={"two_node": 1}),
        Config(
            nodes=three_nodes(),
            quorum={"last_man_standing": 1, "last_man_standing_window": 500, "wait_for_all": 0},
        ),
        Config(nodes=three_nodes(), quorum={"auto_tie_breaker": 1, "auto_tie_breaker_node": "2 3"}),
        Config(quorum={"expected_votes": 5, "allow_downscale": 1}),
    ],
)
def test_rendered_config_round_trip(config: Config) -> None:
    conf = parse_corosync_conf(config.render(Path("/state")))
    assert conf.cluster == as_model(config)
    assert conf.ipc_type == config.transport


def test_ignored_settings_are_listed_once() -> None:
    """These settings have no effect on a simulated cluster."""
    conf = parse_corosync_conf(
        CONF.replace(
            "version: 2", "version: 2\n token: 1000\n token: 2000\n cluster_name: c\n transport: udpu"
        )
        + "system {\n sched_rr: no\n}\nlogging {\n debug: on\n}\n"
    )
    assert conf.cluster.cluster_name == "c"
    assert conf.ignored == ("totem.token", "totem.transport", "system.sched_rr")
    assert conf.warnings == ()


def test_missing_provider_warns() -> None:
    [warning] = parse_corosync_conf(TOTEM + NODES).warnings
    assert warning.startswith("quorum.provider is not set")
    assert parse_corosync_conf(CONF).warnings == ()


async def test_simulator_accepts_knet_transport_setting() -> None:
    """A setting is not listed as ignored if the simulator uses the same value."""
    text = CONF.replace("version: 2", "version: 2\n transport: knet")
    assert parse_corosync_conf(text).ignored == ()
    async with simulated_cluster(nodes=1) as cluster:
        address = str(cluster.address(1)).format(service="cmap")
        async with Cmap.initialize(address=address) as cmap:
            shown = {(key, str(await cmap.get(key))) for key, _ in AS_SIMULATED}
    assert shown == AS_SIMULATED


def test_uids_and_gids_are_listed() -> None:
    text = CONF + "uidgid {\n uid: 33\n}\nuidgid {\n gid: haclient\n uid: hacluster\n}\n"
    conf = parse_corosync_conf(text)
    assert (conf.uids, conf.gids) == (("33", "hacluster"), ("haclient",))


def test_parse_time_is_linear_in_number_of_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    parse = Mock(wraps=totem.parse_address)
    monkeypatch.setattr(totem, "parse_address", parse)
    nodes = "".join(f"node {{\nnodeid: {n}\nring0_addr: 192.0.2.{n}\n}}\n" for n in range(1, 101))
    conf = parse_corosync_conf(f"{TOTEM}nodelist {{\n{nodes}}}\n{QUORUM}")
    assert len(conf.cluster.nodes) == 100
    assert 100 <= parse.call_count <= 300


def test_incomplete_quorum_options_are_ignored() -> None:
    """A device without a model is ignored, and auto_tie_breaker_node alone enables nothing."""
    conf = parse_corosync_conf(with_options("auto_tie_breaker_node: 1", "device {", "votes: 1", "}"))
    assert conf.cluster.device is None
    assert conf.cluster.auto_tie_breaker is TieBreaker.NONE
    assert "quorum.device has no model: votequorum ignores the whole section" in conf.warnings


def test_invalid_tie_breaker_node_warns() -> None:
    conf = parse_corosync_conf(with_options("auto_tie_breaker: 1", "auto_tie_breaker_node: low"))
    assert conf.cluster.auto_tie_breaker is TieBreaker.NONE
    [warning] = conf.warnings
    assert warning.startswith("quorum.auto_tie_breaker_node must be lowest, highest or a list of node ids")
    assert "got 'low'" in warning


# -- rejected files and suggested fixes --------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "line", "reason", "remedy"),
    [
        (CONF.replace("quorum {", "quorum\n{"), 14, "Line is not opening", "'section {'"),
        (
            CONF.replace("quorum {", "quorum { # votes"),
            14,
            "Extra characters after opening bracket",
            "next line",
        ),
        (CONF + "}\n", 17, "Unexpected closing brace", "remove this '}'"),
        (CONF.removesuffix("}\n"), 15, "Missing closing brace", "close the quorum section"),
        (CONF.replace("nodeid: 2", "nodeid: two"), 10, "expected to be integer in range (0..4294967295)", ""),
        (
            CONF.replace("nodeid: 2", "nodeid: 1"),
            10,
            "Nodeid 1 appears twice",
            "node 192.0.2.2 a different nodeid",
        ),
        (CONF.replace("nodeid: 2", ""), 11, "explicit nodeid", "give node 192.0.2.2 a nodeid"),
        (
            CONF.replace("0.2.2", "0.2.2 # the second"),
            11,
            "failed to parse node address",
            "comment on its own line",
        ),
        (CONF.replace("0.2.2", "0.2.2\udcb2"), 11, "failed to parse node address", "the byte 0xB2"),
        (CONF.replace("version", "# version"), None, "only parse version 2", "version: 2"),
        (CONF.replace("version: 2", "version: 2\n transport: UDP"), 3, "Invalid transport type", "knet"),
        (
            CONF.replace("version: 2", "version: 2\n secauth: on\n transport: udpu"),
            3,
            "for the Knet",
            "secauth",
        ),
        (CONF + "logging {\n syslog_priority: warn\n}\n", 18, "unknown syslog priority", "warning"),
        (TOTEM + QUORUM, None, "No interfaces defined", "nodelist"),
        (with_options("two_node: yes"), 16, "integer in range (0..255)", "1 for yes"),
        (
            with_options("two_node: 1", "device {", "model: net", "}"),
            16,
            "two_node and quorum device",
            "set two_node: 0",
        ),
        (CONF.replace("_votequorum", "_ykd"), 15, "not based on votes", "provider: corosync_votequorum"),
        (CONF + "system {\n qb_ipc_type: mq\n}\n", 18, "Invalid system.qb_ipc_type", "native, shm or socket"),
    ],
)
def test_error_has_line_reason_and_remedy(text: str, line: int | None, reason: str, remedy: str) -> None:
    error = refusal(text)
    assert error.line == line
    assert reason in error.reason
    assert remedy in error.remedy


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (CONF.encode("utf-16"), "is UTF-16"),
        (CONF.encode("utf-32"), "is UTF-32"),
        (CONF.encode("utf-16-le"), "NUL bytes"),
        (CONF.encode("utf-16-be"), "NUL bytes"),
        (CONF.encode("utf-8-sig"), "byte order mark"),
        (CONF.replace("\n", "\r").encode(), "CR line endings"),
        (CONF.replace(" provider", "\u00a0provider").encode(), "no-break space (U+00A0)"),
        (CONF.replace(" provider", "\u00a0provider").encode("latin-1"), "0xA0, which is not UTF-8"),
        (CONF.replace("nodeid: 2", "nodeid: \uff12").encode(), "fullwidth digit two"),
        (CONF.replace("192.0.2.2", "\u201c192.0.2.2\u201d").encode(), "left double quotation mark"),
    ],
)
def test_wrong_encoding_is_reported(content: bytes, cause: str) -> None:
    assert cause in str(refusal(content))


@pytest.mark.parametrize("separator", ["\u2028", "\x85", "\f", "\v", "\x1c", "\r"])
def test_comment_ends_only_at_newline(separator: str) -> None:
    assert _same(with_options(f"# not yet:{separator}two_node: 1").encode())


def _same(content: bytes) -> bool:
    return parse_corosync_conf(content).cluster == parse_corosync_conf(CONF).cluster


# -- warnings about likely mistakes ------------------------------------------------------------------------


def only_warning(conf: CorosyncConf) -> str:
    [warning] = conf.warnings
    return warning


def test_warns_about_key_in_wrong_section() -> None:
    conf = parse_corosync_conf(CONF.replace("version: 2", "version: 2\n two_node: 1"))
    assert not conf.cluster.two_node
    assert "line 3: totem.two_node" in only_warning(conf)
    assert only_warning(conf).endswith("in the quorum section")


def test_unknown_keys_are_listed_with_lines() -> None:
    text = (
        CONF.replace("version: 2", "version: 2\n rrp_mode: none")
        + "service {\n name: pacemaker\n ver: 0\n}\n"
    )
    assert only_warning(parse_corosync_conf(text)).endswith(": service (line 18), totem.rrp_mode (line 3)")


def test_second_nodelist_overwrites_first() -> None:
    conf = parse_corosync_conf(CONF + "nodelist {\n node {\n  nodeid: 3\n }\n}\n")
    assert conf.cluster.nodeids == (3, 2)
    assert only_warning(conf).startswith(
        "line 17: a second nodelist section overwrites the nodes in the first"
    )


@pytest.mark.parametrize(
    "totem", ["version: 2", "version: 2\n transport: udpu\n interface {\n bindnetaddr: 192.0.2.0\n }"]
)
def test_node_without_address_never_joins(totem: str) -> None:
    text = CONF.replace("version: 2", totem).replace("ring0_addr: 192.0.2.2", "name: two")
    conf = parse_corosync_conf(text)
    assert (conf.cluster.nodeids, conf.absent) == ((1, 2), (2,))
    assert only_warning(conf).startswith("node two can never join, but still counts toward the expected")


def test_udpu_derives_node_ids_from_addresses() -> None:
    text = CONF.replace("version: 2", "version: 2\n transport: udpu").replace("nodeid: 2", "")
    assert parse_corosync_conf(text).cluster.nodeids == (1, 0xC0000202)
    named = parse_corosync_conf(text.replace("192.0.2.2", "second"))
    assert named.cluster.nodeids == (1, 2)
    assert "derives a missing id from the node's IP address" in only_warning(named)


def test_parser_says_what_it_could_not_validate() -> None:
    """The parser skips checks that depend on the host, such as whether a file or a user exists."""
    text = CONF.replace("version: 2", "version: 2\n secauth: on").replace("192.0.2.2", "second")
    conf = parse_corosync_conf(
        text + "uidgid {\n uid: hacluster\n}\nlogging {\n logfile: /var/log/c.log\n}\n"
    )
    listed = " ".join(conf.not_looked_at)
    for part in ("interface", "second", "/etc/corosync/authkey", "hacluster", "/var/log/c.log"):
        assert part in listed


def test_keys_use_cmap_names() -> None:
    keys = parse_corosync_conf(CONF.replace("nodeid: 2", "nodeid: 2\n  quorum_votes: 1")).keys
    assert keys["nodelist.node.1.quorum_votes"] == 1
    assert "nodelist.node.0.quorum_votes" not in keys
