"""`votequorum-ipc serve`: a simulated cluster in the foreground, for any client of corosync's quorum API.

Strategy: one node has corosync's own addresses, unless there is a prefix, and the others have addresses of
their own. Commands on standard input change the cluster (`words`), and the nodes are shown after each.
"""

from __future__ import annotations

import contextlib
import grp
import pwd
import resource
import sys
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Final, get_args

import click
import trio

from ..._util.printing import pluralize
from ...cluster import (
    Cluster,
    ClusterConfig,
    ConfigurationError,
    DeviceConfig,
    Latency,
    configuration,
    effective_rules,
)
from ...cluster.corosync_conf import CorosyncConf, parse_corosync_conf
from ...cluster.requests import node_info
from ...daemon.admission import AccessRule
from ...daemon.simulation import Simulation, open_simulation
from ...errors import CsError
from ...types import TransportName
from ..common import printable, run, until_interrupted
from .line_input import LineInput, open_line_input
from .words import Exit, Script

_OTHERS_PREFIX: Final = "vqsim"
"""The prefix for the addresses of the other nodes, if no other one is given."""


@click.command("serve")
@click.option(
    "--nodes", type=click.IntRange(1, 384), help="Number of nodes, with one vote each; 3 by default."
)
@click.option(
    "--config",
    "file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="A corosync.conf: its node list, quorum options and cluster name.",
)
@click.option(
    "--device", "device_votes", type=click.IntRange(1), help="Allow a quorum device with this many votes."
)
@click.option(
    "--ipc", type=click.Choice(get_args(TransportName)), help="The clients' transport; shm by default."
)
@click.option("--node", type=int, help="The node with corosync's own names; the first by default.")
@click.option(
    "--prefix", help="Use names with this prefix instead of corosync's, for several clusters side by side."
)
@click.option(
    "--immediate", is_flag=True, help="Deliver multicasts at once; in corosync they take milliseconds."
)
@click.option("--seed", type=int, default=0, help="The seed for the multicasts' delays; 0 by default.")
def command(
    nodes: int | None,
    file: Path | None,
    device_votes: int | None,
    ipc: TransportName | None,
    node: int | None,
    prefix: str | None,
    immediate: bool,
    seed: int,
) -> None:
    """Run a simulated cluster until exit, Ctrl-C or SIGTERM, to develop against without corosync.

    Any client of votequorum, quorum, cmap, cfg and cpg can use it, including corosync's own programs. Words
    on standard input change the cluster: type help. At the end of the input the cluster goes on, except at a
    terminal.
    """
    if file is not None and (nodes is not None or device_votes is not None):
        raise click.UsageError("--config cannot be combined with --nodes or --device")
    conf = _conf(file, nodes or 3, device_votes)
    local = conf.cluster.nodeids[0] if node is None else node
    if local not in conf.cluster.nodeids:
        known = ", ".join(map(str, conf.cluster.nodeids))
        raise click.UsageError(f"--node {local}: the cluster has {known}")
    transport: TransportName = ipc or conf.ipc_type or "shm"
    latency = None if immediate else Latency(seed=seed)
    # Each node has several sockets, so the usual limit of 1024 descriptors is too low.
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    run(partial(serve, conf, transport, local, prefix, latency, file), as_json=False)


def _conf(file: Path | None, nodes: int, device_votes: int | None) -> CorosyncConf:
    """Return the requested configuration. It is a usage error if corosync would not start with it."""
    try:
        if file is None:
            device = None if device_votes is None else DeviceConfig(votes=device_votes)
            conf = CorosyncConf(configuration(nodes, {"device": device}), None)
        else:
            conf = parse_corosync_conf(file.read_bytes())
        rules = effective_rules(conf.cluster)
    except (ConfigurationError, OSError) as error:
        raise click.UsageError(f"{file or '--nodes'}: {printable(str(error))}") from None
    warnings = [*conf.warnings, *rules.warnings]
    votes = sum(node.votes for node in conf.cluster.nodes)
    more = (conf.cluster.device and conf.cluster.device.votes) or 0
    if more and more >= votes:
        warnings.append(
            f"the quorum device has {more} of {votes + more} votes, so the nodes have no quorum without it: "
            "give it fewer votes than the nodes have"
        )
    for warning in warnings:
        click.echo(f"warning: {printable(warning)}", err=True)
    if conf.ignored:
        click.echo(f"not simulated: {', '.join(map(printable, conf.ignored))}", err=True)
    return conf


async def serve(
    conf: CorosyncConf,
    transport: TransportName,
    local: int,
    prefix: str | None,
    latency: Latency | None,
    file: Path | None = None,
) -> None:
    """Serve until the cluster is ended. Raises `Busy` if the addresses are in use."""

    def address(nodeid: int) -> str | None:
        if nodeid == local:
            return None if prefix is None else f"@{prefix}-{{service}}"
        return f"@{prefix or _OTHERS_PREFIX}-{nodeid}-{{service}}"

    access = AccessRule.of(
        _ids(conf.uids, lambda name: pwd.getpwnam(name).pw_uid),
        _ids(conf.gids, lambda name: grp.getgrnam(name).gr_gid),
    )
    async with open_simulation(
        conf.cluster, address=address, transport=transport, access=access, latency=latency
    ) as cluster:
        cluster.up(*conf.cluster.nodeids)
        kind = "; multicasts are immediate" if latency is None else ""
        nodes = pluralize(len(conf.cluster.nodes), "node")
        click.echo(f"serving {nodes} over {transport}{kind}; type help to see what you can do")
        for nodeid in conf.cluster.nodeids:
            where = "corosync's own names" if address(nodeid) is None else f"--address '{address(nodeid)}'"
            click.echo(f"node {nodeid}: {where}")
        await until_interrupted(partial(_obey, cluster, file))


def _ids(names: Iterable[str], look_up: Callable[[str], int]) -> list[int]:
    ids = []
    for name in names:
        try:
            ids.append(int(name) if name.isdecimal() else look_up(name))
        except KeyError:
            click.echo(f"warning: uidgid: there is no {printable(name)!r} here", err=True)
    return ids


class _Display:
    """Shows the nodes after each command, and whenever something else changes them."""

    def __init__(self, cluster: Simulation, script: Script, lines: LineInput) -> None:
        self._cluster = cluster
        self._script = script
        self._lines = lines
        self._shown: list[str] = []
        self.lock = trio.Lock()
        """Held while a command is carried out, so that its result is shown only once."""

    async def show(self, *, only_changes: bool = False) -> None:
        """Wait until nothing is under way, then show the nodes. The caller holds the lock."""
        await self._cluster.settled()
        found = [
            f"node {nodeid}  partition {partition}  {node_text(self._cluster.model, nodeid)}"
            for nodeid, partition in self._script.partitions.items()
        ]
        if found != self._shown or not only_changes:
            self._shown = found
            self._lines.show(found)

    async def follow(self) -> None:
        """Show changes that no command caused, but a client, a timer, or a device that stopped voting."""
        while True:
            await self._cluster.happened()
            # Pause before the look, and not after it: changes during the pause would be missed.
            await trio.sleep(_SHOW_SECONDS)
            async with self.lock:
                await self.show(only_changes=True)


_SHOW_SECONDS: Final = 0.1
"""The shortest time in seconds between two displays of changes that no command caused."""


async def _obey(cluster: Simulation, file: Path | None) -> None:
    """Carry out the commands on standard input. At a terminal, the end of the input ends the cluster."""
    read_config: Callable[[], ClusterConfig] | None = None
    if file is not None:
        # corosync-cfgtool -R and other clients of cfg can reload the file, too.
        read_config = cluster.read_config = lambda: parse_corosync_conf(file.read_bytes()).cluster
    script = Script(cluster, read_config)
    with open_line_input(script.completions) as lines:
        display = _Display(cluster, script, lines)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.keep_time)
            async with display.lock:
                await display.show()
            nursery.start_soon(display.follow)
            with contextlib.suppress(Exit):
                while line := await lines.next_line():
                    try:
                        async with display.lock:
                            if script.run(line):
                                await display.show()
                    except (ValueError, CsError) as error:
                        click.echo(f"error: {printable(str(error))}", err=True)
                if not sys.stdin.isatty():
                    await trio.sleep_forever()  # The cluster runs on, and changes are shown.
            nursery.cancel_scope.cancel()


def node_text(cluster: Cluster, nodeid: int) -> str:
    """Return the quorum, votes, ring and members that a node sees, or "down"."""
    node = cluster.nodes.get(nodeid)
    if node is None:
        return "down"
    ring = f"ring {node.ring_id}  members {' '.join(map(str, node.members))}"
    if not cluster.config.provider:
        return f"unknown: no quorum provider  {ring}"
    info = node_info(node.votequorum, node.votequorum.db.us)
    quorate = "quorate" if node.quorate else "NOT QUORATE"
    votes = f"votes {info.total_votes}/{info.node_expected_votes}, quorum {info.quorum}"
    waits = "  waits for all nodes" if node.votequorum.wait_for_all_status and not node.quorate else ""
    return f"{quorate:11}  {votes}  {ring}{waits}"
