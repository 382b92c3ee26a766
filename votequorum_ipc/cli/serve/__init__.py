"""`votequorum-ipc serve`: run a simulated cluster in the foreground.

Each node listens on its own sockets. Unless `--prefix` is given, one of the nodes uses corosync's standard
socket names. We read commands that change the cluster from stdin (see `console`), and print the state of the
nodes after each command.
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
    ClusterConfig,
    ConfigurationError,
    DeviceConfig,
    Latency,
    configuration,
    effective_rules,
)
from ...cluster.corosync_conf import CorosyncConf, parse_corosync_conf
from ...cluster.corosync_conf.files import read_content
from ...daemon.admission import AccessRule
from ...daemon.simulation import Simulation, open_simulation
from ...errors import CsError
from ...types import PROCESSOR_COUNT_MAX, TransportName
from ..common import printable, run, until_interrupted
from .console import Console, Exit
from .display import Display
from .display import node_text as node_text
from .line_input import LineInput, open_line_input

_DEFAULT_NODES: Final = 3

_DEFAULT_PREFIX: Final = "vqsim"
"""The default socket name prefix for every node except the one that `--node` selects."""


@click.command("serve")
@click.option(
    "--nodes",
    type=click.IntRange(1, PROCESSOR_COUNT_MAX),
    help=f"Number of nodes, with one vote each (default: {_DEFAULT_NODES}).",
)
@click.option(
    "--config",
    "file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Read the node list, quorum options and cluster name from this corosync.conf.",
)
@click.option(
    "--device", "device_votes", type=click.IntRange(1), help="Allow a quorum device with this many votes."
)
@click.option("--ipc", type=click.Choice(get_args(TransportName)), help="IPC transport (default: shm).")
@click.option(
    "--node", type=int, help="Which node listens on corosync's standard socket names (default: the first)."
)
@click.option("--prefix", help="Prefix all socket names, so that several clusters can run concurrently.")
@click.option("--immediate", is_flag=True, help="Deliver multicasts immediately, without simulated latency.")
@click.option("--seed", type=int, default=0, help="Random seed for the multicast latency (default: 0).")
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
    """Run a simulated cluster, for development without corosync.

    Any client of votequorum, quorum, cmap, cfg or cpg can connect, including corosync's own tools. You can
    control the cluster by typing commands on standard input; type 'help' for a list. To stop the cluster,
    type 'exit', press Ctrl-C or send SIGTERM. End of input also stops it, but only if standard input is a
    terminal.

    Exit status: 0 after a normal shutdown, 1 if the services cannot listen on their addresses.
    """
    if file is not None and (nodes is not None or device_votes is not None):
        raise click.UsageError("--config cannot be combined with --nodes or --device")
    conf = _load_conf(file, nodes or _DEFAULT_NODES, device_votes)
    nodeids = conf.cluster.nodeids
    if node is None:
        node = nodeids[0]
    if node not in nodeids:
        raise click.UsageError(f"--node {node}: no such node; the nodes are {', '.join(map(str, nodeids))}")
    transport: TransportName = ipc or conf.ipc_type or "shm"
    latency = None if immediate else Latency(seed=seed)
    # Each node has five listening sockets, so a large cluster exceeds the usual soft limit of 1024.
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    run(partial(serve, conf, transport, node, prefix, latency, file), as_json=False)


def _load_conf(file: Path | None, nodes: int, device_votes: int | None) -> CorosyncConf:
    """Read or generate the configuration and print its warnings.

    Raises:
        click.UsageError: If the configuration is invalid or cannot be read.
    """
    try:
        if file is not None:
            conf = parse_corosync_conf(read_content(file))
        elif device_votes is not None:
            conf = CorosyncConf(configuration(nodes, {"device": DeviceConfig(votes=device_votes)}), None)
        else:
            conf = CorosyncConf(configuration(nodes), None)
        rules = effective_rules(conf.cluster)
    except (ConfigurationError, OSError) as error:
        raise click.UsageError(f"{file or '--nodes'}: {printable(str(error))}") from None
    for warning in (*conf.warnings, *rules.warnings, *_device_warnings(conf.cluster)):
        click.echo(f"warning: {printable(warning)}", err=True)
    if conf.ignored:
        click.echo(f"not simulated: {', '.join(map(printable, conf.ignored))}", err=True)
    return conf


def _device_warnings(config: ClusterConfig) -> list[str]:
    if config.device is None or not config.device.votes:
        return []
    node_votes = sum(node.votes for node in config.nodes)
    if config.device.votes < node_votes:
        return []
    return [
        f"the quorum device has {config.device.votes} of {node_votes + config.device.votes} votes, so the "
        "nodes cannot reach quorum without it; give the device fewer votes than all the nodes combined"
    ]


async def serve(
    conf: CorosyncConf,
    transport: TransportName,
    local: int,
    prefix: str | None,
    latency: Latency | None,
    file: Path | None = None,
) -> None:
    """Run the cluster until it is stopped. Raises `Busy` if an address is in use."""

    def address(nodeid: int) -> str | None:
        if nodeid != local:
            return f"@{prefix or _DEFAULT_PREFIX}-{nodeid}-{{service}}"
        if prefix is not None:
            return f"@{prefix}-{{service}}"
        return None

    access = AccessRule.of(
        _resolve_ids(conf.uids, "user", lambda name: pwd.getpwnam(name).pw_uid),
        _resolve_ids(conf.gids, "group", lambda name: grp.getgrnam(name).gr_gid),
    )
    async with open_simulation(
        conf.cluster, address=address, transport=transport, access=access, latency=latency
    ) as cluster:
        cluster.up(*conf.cluster.nodeids)
        summary = f"serving {pluralize(len(conf.cluster.nodes), 'node')} over {transport}"
        if latency is None:
            summary += "; multicasts are immediate"
        click.echo(f"{summary}; type 'help' for a list of commands")
        for nodeid in conf.cluster.nodeids:
            if address(nodeid) is None:
                click.echo(f"node {nodeid}: corosync's own names")
            else:
                click.echo(f"node {nodeid}: --address '{address(nodeid)}'")
        await until_interrupted(partial(_run_console, cluster, file))


def _resolve_ids(names: Iterable[str], kind: str, look_up: Callable[[str], int]) -> list[int]:
    """Convert the user or group names of a uidgid section to ids, skipping unknown ones with a warning."""
    ids = []
    for name in names:
        if name.isdecimal():
            ids.append(int(name))
            continue
        try:
            ids.append(look_up(name))
        except KeyError:
            click.echo(f"warning: uidgid: unknown {kind} {printable(name)!r}", err=True)
    return ids


def _read_config(file: Path) -> ClusterConfig:
    return parse_corosync_conf(read_content(file)).cluster


async def _run_console(cluster: Simulation, file: Path | None) -> None:
    """Execute commands read from stdin, while background tasks advance the clock and update the display."""
    read_config = None
    if file is not None:
        read_config = partial(_read_config, file)
        cluster.read_config = read_config  # Used when a cfg client requests a reload (corosync-cfgtool -R).
    console = Console(cluster, read_config)
    with open_line_input(console.completions) as line_input:
        display = Display(cluster, console, line_input)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.keep_time)
            async with display.lock:
                await display.show()
            nursery.start_soon(display.watch)
            with contextlib.suppress(Exit):
                await _execute_commands(console, display, line_input)
            nursery.cancel_scope.cancel()


async def _execute_commands(console: Console, display: Display, line_input: LineInput) -> None:
    while line := await line_input.next_line():
        try:
            async with display.lock:
                if console.run(line):
                    await display.show()
        except (ValueError, CsError) as error:
            click.echo(f"error: {printable(str(error))}", err=True)
    if not sys.stdin.isatty():
        # A script or a service manager has closed stdin. Keep serving.
        await trio.sleep_forever()
