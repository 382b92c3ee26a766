"""Compares `votequorum-ipc links` with corosync's own tools, on real nodes with two knet links each."""

from __future__ import annotations

import contextlib
import json
import re
import socket
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import cast

import pytest
from click.testing import CliRunner

from harness import installation
from harness.backends import LOOPS_IMPORTED, WATCH_IMPORTS
from harness.cluster import Cluster
from harness.config import PLAIN_TOTEM, Config, Node
from harness.daemon import Daemon
from harness.faulty_cable import CUT, SOUND, Faults, FaultyCable
from harness.waiting import eventually
from tests.against_corosync.heartbeats import FastHeartbeats
from tests.cli.exporter.scraping import Scrape, parsed, value
from tests.conftest import StartCluster, StartDaemon
from votequorum_ipc import Cfg, ClusterStatus, Cmap, NodeStatus, QuorumType, RingId
from votequorum_ipc.cli.app import app
from votequorum_ipc.cli.common import tables
from votequorum_ipc.node.explain import connectivity_remarks
from votequorum_ipc.node.links import Statistics, read_statistics
from votequorum_ipc.testing import ClusterConfig, NodeConfig, simulated_cluster_in_thread
from votequorum_ipc.types import ConfiguredNode, Link, LinkStatistics, LinkStatus, Member

from .command import ENVIRONMENT, Line, Monitor, run_cli, status, votequorum_ipc

PAIR = FastHeartbeats(nodes=(Node(1, second_link=True), Node(2, second_link=True)), totem={"token": 5000})


def links(daemon: Daemon, *expected: bool) -> tuple[int, list[Line]]:
    """Wait until the links' `connected` values match `expected`, and return the exit status and links."""

    def found() -> tuple[int, list[Line]] | None:
        result = votequorum_ipc(daemon, "links", "--json")
        shown: list[Line] = json.loads(result.stdout)["links"]
        agree = [link["connected"] for link in shown] == list(expected)
        return (result.returncode, shown) if agree else None

    answer = eventually(found, otherwise=lambda: f"links {expected}")
    assert answer
    return answer


def statistics(daemon: Daemon) -> dict[str, str]:
    """Return the keys and values that `corosync-cmapctl -m stats` prints."""
    printed = daemon.run(["corosync-cmapctl", "-m", "stats"], check=True).stdout
    return dict(re.findall(r"^(\S+) \(\w+\) = (.*)$", printed, re.M))


def cut_second_link(pair: Cluster) -> None:
    pair[2].run(["ip", "address", "del", "198.51.100.2/24", "dev", "eth0"], check=True)


def test_dead_link_has_no_latency() -> None:
    with simulated_cluster_in_thread(2) as cluster:
        cluster.link(1, 2, latency=0.5)
        cluster.kill(2)
        text = run_cli("links", "--address", cluster.address(1)).stdout
        [link] = json.loads(run_cli("links", "--json", "--address", cluster.address(1)).stdout)["links"]
    assert " ms" not in text
    assert (link["latency_ave"], link["latency_max"]) == (None, 500_000)


def test_link_that_knet_lacks_is_down(monkeypatch: pytest.MonkeyPatch) -> None:
    query = Cfg.node_status_get_all

    async def without_second_link(cfg: Cfg, node_ids: list[int]) -> list[NodeStatus]:
        [node] = cast(list[NodeStatus], await query(cfg, node_ids))
        first, _second, unused, *_ = node.link_status
        return [node._replace(link_status=(first, *[unused] * 7))]

    monkeypatch.setattr(Cfg, "node_status_get_all", without_second_link)
    nodes = tuple(NodeConfig(node, addresses=(f"192.0.2.{node}", f"198.51.100.{node}")) for node in (1, 2))
    with simulated_cluster_in_thread(config=ClusterConfig(nodes)) as cluster:
        address = ["--address", cluster.address(1)]
        result = CliRunner().invoke(app, ["links", "--json", *address])
        others = [CliRunner().invoke(app, [name, *address]) for name in ("status", "health")]
    working, absent = json.loads(result.stdout)["links"]
    assert (result.exit_code, working["connected"]) == (2, True)
    assert (absent["link"], absent["connected"], absent["remote"]) == (1, False, "198.51.100.2")
    assert all("link 1 is configured, but corosync has not created it" in each.stdout for each in others)


def test_renumbered_link_is_not_absent(monkeypatch: pytest.MonkeyPatch) -> None:
    """Before 3.1.5, corosync reports links 0 and 2 as links 0 and 1."""
    query = Cfg.node_status_get_all

    async def without_gaps(cfg: Cfg, node_ids: list[int]) -> list[NodeStatus]:
        [node] = cast(list[NodeStatus], await query(cfg, node_ids))
        first, gap, third, *rest = node.link_status
        return [node._replace(link_status=(first, third, gap, *rest))]

    monkeypatch.setattr(Cfg, "node_status_get_all", without_gaps)
    nodes = tuple(
        NodeConfig(node, addresses=(f"192.0.2.{node}", "", f"198.51.100.{node}")) for node in (1, 2)
    )
    with simulated_cluster_in_thread(config=ClusterConfig(nodes)) as cluster:
        result = CliRunner().invoke(app, ["links", "--json", "--address", cluster.address(1)])
    assert [link["connected"] for link in json.loads(result.stdout)["links"]] == [True, True]
    assert result.exit_code == 0


@pytest.mark.extended
def test_sctp_link_without_sctp_is_down(start_cluster: StartCluster) -> None:
    with contextlib.suppress(OSError):
        socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_SCTP).close()
        pytest.skip("the kernel has SCTP")
    if installation.version() >= (3, 1, 8):
        pytest.skip("corosync exits if it can't create a link at startup")
    interface = [("linknumber", 1), ("knet_transport", "sctp")]
    pair = start_cluster(Config(nodes=PAIR.nodes, knet=True, totem={"interface": interface}))
    code, shown = links(pair[1], True, False)
    assert (code, shown[1]["remote"]) == (2, "198.51.100.2")


def test_knet_link_status_matches_corosync_tools(start_cluster: StartCluster) -> None:
    pair = start_cluster(PAIR)
    code, shown = links(pair[1], True, True)
    assert code == 0
    assert [(link["node_id"], link["name"], link["member"], link["link"]) for link in shown] == [
        (2, "node2", True, 0),
        (2, "node2", True, 1),
    ]

    def agreed() -> list[Line] | None:
        # knet is still measuring the MTU after the links are connected.
        _, shown = links(pair[1], True, True)
        printed = pair[1].run(["corosync-cfgtool", "-n"], check=True).stdout
        theirs = re.findall(r"LINK: (\d) udp \((\S+?)->(\S+?)\) enabled connected mtu: (\d+)", printed)
        ours = [(str(ln["link"]), ln["local"], ln["remote"], str(ln["mtu"])) for ln in shown]
        return shown if ours == theirs else None

    for link in eventually(agreed, otherwise="links agree with corosync-cfgtool") or []:
        counted = statistics(pair[1])
        prefix = f"stats.knet.node2.link{link['link']}."
        assert str(link["down_count"]) == counted[prefix + "down_count"]
        assert 0 < link["latency_ave"] <= link["latency_max"] <= int(counted[prefix + "latency_max"])


def test_exit_status_is_2_if_a_link_is_down(
    start_cluster: StartCluster,
) -> None:
    """The node is still a member through its other link."""
    pair = start_cluster(PAIR)
    _, before = links(pair[1], True, True)
    cut_second_link(pair)
    code, after = links(pair[1], True, False)
    assert code == 2
    assert [link["member"] for link in after] == [True, True]
    assert after[1]["down_count"] == before[1]["down_count"] + 1
    assert after[1]["lost_pings"] > before[1]["lost_pings"]
    text = votequorum_ipc(pair[1], "links").stdout
    assert [line.split()[:4] for line in text.splitlines()[1:]] == [
        ["node2", "yes", "0", "yes"],
        ["node2", "yes", "1", "no"],
    ]


@pytest.mark.extended
def test_link_with_unusable_mtu_is_reported_as_down(start_cluster: StartCluster) -> None:
    pair = start_cluster(PAIR)
    pair.discard()  # knet measures again only after half a minute
    one, other = (f"small netns {node.host.pid}" for node in pair)
    pair.switch.host.run(["ip", *f"link add {one} type veth peer {other}".split()], check=True)
    for nodeid, node in pair.nodes.items():
        second = f"198.51.100.{nodeid}/24"
        lines = (
            f"address del {second} dev eth0",
            f"address add {second} dev small",
            "link set small up mtu 400",
        )
        node.run(["ip", "-batch", "-"], input="\n".join(lines), check=True)
    pair.start()

    def measured_mtu() -> int | None:
        # Until knet has connected and measured the link, it reports a default MTU that is larger than 400.
        printed = pair[1].run(["corosync-cfgtool", "-n"], check=True).stdout
        found = re.search(r"LINK: 1 .* connected mtu: (\d+)", printed)
        if found and 0 < int(found[1]) < 400:
            return int(found[1])
        return None

    mtu = eventually(measured_mtu, otherwise="knet has measured the second link")
    code, shown = links(pair[1], True, False)
    assert (code, shown[1]["member"], shown[1]["mtu"]) == (2, True, mtu)
    eventually(
        lambda: f"its MTU of {mtu} is too small" in votequorum_ipc(pair[1], "health").stdout,
        otherwise="health reports the MTU",
    )


def test_udpu_link_has_only_remote_address(start_daemon: StartDaemon) -> None:
    nodes = (Node(1), Node(2, address="192.0.2.2"))
    daemon = start_daemon(Config(nodes=nodes, totem={"transport": "udpu", **PLAIN_TOTEM}))
    _, (link,) = links(daemon, False)
    assert (link["local"], link["remote"]) == (None, "192.0.2.2")


def test_single_node_has_no_links(shm_daemon: Daemon) -> None:
    result = votequorum_ipc(shm_daemon, "links")
    assert (result.returncode, result.stdout) == (
        0,
        "No other node is configured, so there are no links.\n",
    )


def test_frozen_daemon_times_out(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config(nodes=(Node(1),)))
    with daemon.frozen():
        result = votequorum_ipc(daemon, "links", "--timeout", "1", "--json")
    assert result.returncode == 1
    assert json.loads(result.stdout)["error"]["code"] == "TIMEOUT"


def test_links_command_imports_no_event_loop(shm_daemon: Daemon) -> None:
    script = (
        f"{WATCH_IMPORTS}from votequorum_ipc.cli.app import app\n"
        "app(['links'], standalone_mode=False)\n"
        f"assert not {LOOPS_IMPORTED}, {LOOPS_IMPORTED}\n"
    )
    result = shm_daemon.run([sys.executable, "-c", script], env=ENVIRONMENT)
    assert result.returncode == 0, result.stderr


STATUS = ClusterStatus(
    quorum_type=QuorumType.SET,
    provider="corosync_votequorum",
    node_id=1,
    ring_id=RingId(1, 5),
    quorate=True,
    members=(Member(1, "alpha", True, None), Member(2, "", False, None)),
    info=None,
    configured=(ConfiguredNode(1, "alpha", ""), ConfiguredNode(2, "", ""), ConfiguredNode(3, "gamma", "")),
)


def link(node_id: int, connected: bool, statistics: LinkStatistics | None = None) -> Link:
    return Link(node_id, 0, LinkStatus(True, connected, False, 0, "192.0.2.1", "192.0.2.2"), statistics)


def test_unknown_values_print_as_question_marks() -> None:
    assert tables.link_figures(link(2, True)) == ("?", "?", "?", "?")
    silent = LinkStatistics(0, 0, 1, 0, 4, 1, 0)
    assert tables.link_figures(link(2, True, silent)) == ("?", "?", "1", "3")


@pytest.mark.parametrize("lie", [float("inf"), float("nan"), "12", b"12"])
async def test_invalid_link_statistics_become_none(lie: float | str | bytes) -> None:
    class Lying:
        async def get_all(self, keys: Sequence[str]) -> dict[str, float | str | bytes]:
            return dict.fromkeys(keys, lie)

    totem, (counted,) = await read_statistics(cast(Cmap, Lying()), [link(2, True)])
    assert (totem, counted.statistics) == (Statistics(None, ()), None)


def test_unnamed_node_is_shown_by_id() -> None:
    table = tables.link_table(STATUS, [link(2, True)])
    assert tables.rendered([table]).splitlines()[1].startswith("node 2  yes")


@pytest.mark.parametrize(
    ("links", "node"),
    [
        ([link(2, True)], None),
        ([link(2, False)], "node 2"),
        ([link(2, False), link(2, True)], None),
        ([link(3, False)], None),
        ([link(3, True)], "gamma"),
    ],
)
def test_warns_if_links_contradict_membership(links: list[Link], node: str | None) -> None:
    """A member has no working link, or a connected node is not a member."""
    remarks = connectivity_remarks(STATUS, links)
    assert len(remarks) == (node is not None)
    assert all(node in remark for remark in remarks if node)


@pytest.mark.extended
def test_links_appear_in_status_and_monitor(start_cluster: StartCluster, tmp_path: Path) -> None:
    pair = start_cluster(PAIR)
    links(pair[1], True, True)
    fixed = ("node_id", "name", "member", "link", "connected", "mtu", "local", "remote")

    def agreed() -> Line | None:
        # Retry, because `status` only waits briefly for the links, and knet keeps measuring the MTU for a
        # while after a link connects.
        shape, (_, listed) = status(pair[1]), links(pair[1], True, True)
        ours, theirs = (
            [[link[key] for key in fixed] for link in them or []] for them in (shape["links"], listed)
        )
        return shape if ours == theirs and shape["totem"] else None

    shape = eventually(agreed, otherwise=lambda: f"`status` agrees with `links`; got {status(pair[1])}")
    assert shape
    counted = statistics(pair[1])
    lost = sum(int(value) for key, value in counted.items() if key.endswith("_token_lost"))
    assert shape["totem"]["token_losses"] == lost
    assert (shape["totem"]["retransmits"], shape["remarks"]) == (int(counted["stats.srp.mcast_retx"]), [])
    text = eventually(
        lambda: shown if "\nTotem " in (shown := votequorum_ipc(pair[1], "status").stdout) else "",
        otherwise="a status with links and statistics",
    )
    assert "\nLink information\n" in text
    assert f"\nToken losses:     {lost}\n" in text
    with Monitor(pair[1], tmp_path) as monitor:
        at_first = monitor.lines()[0]["links"]  # like `status`, it only waits briefly for the links
        assert at_first is None or [each["connected"] for each in at_first] == [True, True]
        cut_second_link(pair)
        down = monitor.wait_for("link", connected=False)
        assert (down["node_id"], down["name"], down["link"]) == (2, "node2", 1)
        pair[2].run(["ip", "address", "add", "198.51.100.2/24", "dev", "eth0"], check=True)
        up = monitor.wait_for("link", connected=True)
        assert (up["node_id"], up["link"]) == (2, 1)


# --- bad links ---

UNEQUAL = Config(
    nodes=PAIR.nodes,
    totem={
        "token": 5000,
        "interface": [("linknumber", 1), ("knet_ping_interval", 200), ("knet_ping_timeout", 2500)],
    },
)
"""The second link has frequent heartbeats, so that the statistics react quickly."""

SECOND = "stats.knet.node2.link1."


def connected_by_cfgtool(daemon: Daemon) -> list[bool]:
    """Whether each link to the other node is connected, according to corosync-cfgtool."""
    printed = daemon.run(["corosync-cfgtool", "-n"], check=True).stdout
    return [bool(found[1]) for found in re.finditer(r"LINK: \d udp \(\S+\) enabled( connected)?", printed)]


def metrics(daemon: Daemon) -> Scrape:
    """The exporter's metrics for a daemon."""
    return parsed(votequorum_ipc(daemon, "exporter", "--once").stdout)


def wait_for_second_link(daemon: Daemon, until: Callable[[Line, Line], bool]) -> tuple[Line, dict[str, int]]:
    """Wait until the two links satisfy `until`.

    Return the second link, along with the statistics that corosync reports for it immediately afterwards.
    """

    def found() -> tuple[Line, dict[str, int]] | None:
        shown = status(daemon)
        if not shown.get("links"):  # `status` only waits briefly for the links
            return None
        first, second = shown["links"]
        own = {key.removeprefix(SECOND): value for key, value in statistics(daemon).items()}
        return (
            (second, {k: int(v) for k, v in own.items() if v.isdecimal()}) if until(first, second) else None
        )

    answer = eventually(found, otherwise=lambda: f"the links reach the expected state; got {status(daemon)}")
    assert answer
    return answer


@pytest.mark.thorough
def test_slow_lossy_and_flapping_links_are_reported(start_cluster: StartCluster, tmp_path: Path) -> None:
    """The link is delayed, then lossy, then flapping."""
    pair = start_cluster(UNEQUAL)
    node, labels = pair[1], {"node_id": "2", "node": "node2", "link": "1"}
    with FaultyCable(pair.switch, 1, 2) as cable, Monitor(node, tmp_path) as monitor:
        links(node, True, True)

        # The latencies are averages, so they take a few heartbeats to change. On a busy machine, the first
        # link may be slow too.
        cable.set(1, Faults(delay=0.4))
        slow, counted = wait_for_second_link(
            node, lambda one, two: (two["latency_ave"] or 0) - (one["latency_ave"] or 0) > 100_000
        )
        assert 100_000 < counted["latency_ave"] <= counted["latency_max"]
        assert (value(metrics(node), "link_latency_seconds", **labels) or 0) > 0.1

        cable.set(1, Faults(loss=0.3))
        lossy, counted = wait_for_second_link(
            node, lambda _, two: two["lost_pings"] >= slow["lost_pings"] + 5
        )
        # One heartbeat may have been in flight.
        assert counted["tx_ping_packets"] - counted["rx_pong_packets"] >= lossy["lost_pings"] - 1
        scrape = metrics(node)
        sent = value(scrape, "link_pings_sent_total", **labels) or 0
        answered = value(scrape, "link_pongs_received_total", **labels) or 0
        assert sent - answered >= lossy["lost_pings"] - 1

        cable.set(1, SOUND)
        _, listed = links(node, True, True)
        for _ in range(2):
            cable.set(1, CUT)
            assert links(node, True, False)[0] == 2
            assert connected_by_cfgtool(node) == [True, False]
            cable.set(1, SOUND)
            links(node, True, True)
            eventually(lambda: connected_by_cfgtool(node) == [True, True], otherwise="both links connected")
        flapped, counted = wait_for_second_link(node, lambda _, two: bool(two["connected"]))
        assert flapped["down_count"] >= listed[1]["down_count"] + 2
        assert flapped["down_count"] == counted["down_count"]
        assert value(metrics(node), "link_down_total", **labels) == flapped["down_count"]
        assert status(node)["quorate"]
        # knet also counts the link's initial down state. `monitor` started too late to see that, so subtract
        # 1.
        eventually(
            lambda: (
                sum(line["times_down"] for line in second_link_events(monitor)) == flapped["down_count"] - 1
            ),
            otherwise=lambda: (
                f"{flapped['down_count'] - 1} link-down events in {second_link_events(monitor)}"
            ),
        )
        eventually(
            lambda: second_link_events(monitor)[-1]["connected"],
            otherwise=lambda: f"a link-up event in {second_link_events(monitor)}",
        )


def second_link_events(monitor: Monitor) -> list[Line]:
    """Return the lines that `monitor` has printed about the second link."""
    return [line for line in monitor.lines() if line["event"] == "link" and line["link"] == 1]
