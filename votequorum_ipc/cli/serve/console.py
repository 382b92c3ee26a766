"""The commands that `serve` reads from standard input. They include most of corosync-vqsim(8)'s commands.

An argument is a node (`1`), a list of nodes (`1,2`), or a partition followed by nodes (`1:3,4`). Partitions
are numbered, and all nodes start in partition 0.
"""

from __future__ import annotations

import textwrap
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

import click

from ...cluster import ClusterConfig
from ...daemon.simulation import Simulation
from ...errors import CsError

HELP: Final = (
    ("up [PARTITION:]NODE[,NODE...] ...", "start nodes, in partition 0 by default"),
    ("down NODE[,NODE...] ...", "crash nodes"),
    ("leave NODE[,NODE...] ...", "shut nodes down cleanly"),
    ("split PARTITION:NODE[,NODE...] ...", "move nodes to partitions (alias: move)"),
    ("join PARTITION PARTITION ...", "merge the listed partitions into the first one"),
    ("heal", "merge all partitions into partition 0 and reconnect all links"),
    ("qdevice on|off NODE[,NODE...] ...", "start or stop the nodes' quorum devices (alias: device)"),
    ("link down|up NODE NODE [NUMBER]", "disconnect or reconnect one link or all links between two nodes"),
    ("link latency|loss NODE NODE VALUE", "set the links' latency in seconds, or their packet loss (0 to 1)"),
    ("latency NODE NODE SECONDS", "shorthand for 'link latency'"),
    ("reload", "reload the --config file"),
    ("show", "show nodes, partitions and votes"),
    ("help", "show this list"),
    ("exit", "stop the cluster (aliases: quit, q)"),
)

_ALIASES: Final = {"move": "split", "device": "qdevice", "quit": "exit", "q": "exit"}

_SUBCOMMANDS: Final = {"qdevice": ["on", "off"], "link": ["down", "up", "latency", "loss"]}

_WITHOUT_ARGUMENTS: Final = {"heal", "reload", "show", "help", "exit"}


class Exit(Exception):
    """Raised by the `exit` command."""


class Console:
    """Executes commands on a simulation.

    Args:
        simulation: The cluster to control.
        read_config: Reads the configuration for `reload`. It may raise `ValueError` or `OSError`.
    """

    def __init__(
        self, simulation: Simulation, read_config: Callable[[], ClusterConfig] | None = None
    ) -> None:
        self._simulation = simulation
        self._read_config = read_config
        self._assigned_partitions: dict[int, int] = {}
        self._commands: dict[str, Callable[[Sequence[str]], None]] = {
            "up": self._up,
            "down": self._down,
            "leave": self._leave,
            "split": self._split,
            "join": self._join,
            "heal": self._heal,
            "qdevice": self._qdevice,
            "link": self._link,
            "latency": self._latency,
            "reload": self._reload,
            "show": self._show,
            "help": self._help,
            "exit": self._exit,
        }

    def run(self, line: str) -> bool:
        """Execute one line of input.

        Returns:
            Whether the state of the nodes should be displayed afterwards.

        Raises:
            ValueError: If the command is invalid.
            CsError: If a node's address is in use.
            Exit: If the command is `exit`.
        """
        text, _, _ = line.partition("#")
        words = text.split()
        if not words:
            return False
        name = _canonical_name(words[0])
        if name not in self._commands:
            raise ValueError(f"unknown command {words[0]!r}; type 'help' for a list of commands")
        self._commands[name](words[1:])
        return name != "help"

    @property
    def partitions(self) -> dict[int, int]:
        """The partition of each configured node, including nodes that are down or were added by a reload."""
        nodeids = self._simulation.config.nodeids
        return {nodeid: self._assigned_partitions.get(nodeid, 0) for nodeid in nodeids}

    def completions(self, before: Sequence[str]) -> list[str]:
        """Return the possible next words for tab completion, given the words that have been typed so far."""
        if not before:
            return [*self._commands, *_ALIASES]
        name = _canonical_name(before[0])
        if name not in self._commands or name in _WITHOUT_ARGUMENTS:
            return []
        if len(before) == 1 and name in _SUBCOMMANDS:
            return list(_SUBCOMMANDS[name])
        return [str(nodeid) for nodeid in self.partitions]

    def _up(self, arguments: Sequence[str]) -> None:
        nodes = self._parse_nodes(arguments)
        self._simulation.up(*nodes, groups=_groups(self.partitions | nodes))
        self._assigned_partitions |= nodes

    def _down(self, arguments: Sequence[str]) -> None:
        for nodeid in self._parse_nodes(arguments):
            self._simulation.kill(nodeid)

    def _leave(self, arguments: Sequence[str]) -> None:
        self._simulation.leave(*self._parse_nodes(arguments))

    def _split(self, arguments: Sequence[str]) -> None:
        if not all(":" in argument for argument in arguments):
            raise ValueError("'split' takes PARTITION:NODE (for example, 'split 1:3')")
        self._move(self._parse_nodes(arguments))

    def _join(self, arguments: Sequence[str]) -> None:
        numbers = [_parse_number(argument, "partition number") for argument in arguments]
        if len(numbers) < 2:
            raise ValueError("'join' takes two or more partitions")
        unknown = set(numbers) - set(self.partitions.values())
        if unknown:
            raise ValueError(f"no such partition: {min(unknown)}")
        target, *sources = numbers
        self._move({nodeid: target for nodeid, number in self.partitions.items() if number in sources})

    def _heal(self, arguments: Sequence[str]) -> None:
        if arguments:
            raise ValueError("'heal' takes no arguments")
        self._assigned_partitions.clear()
        self._simulation.heal()

    def _qdevice(self, arguments: Sequence[str]) -> None:
        if not arguments or arguments[0].lower() not in _SUBCOMMANDS["qdevice"]:
            raise ValueError("'qdevice' takes 'on' or 'off', followed by node ids")
        vote = True if arguments[0].lower() == "on" else None
        for nodeid in self._parse_nodes(arguments[1:]):
            if nodeid not in self._simulation.model.nodes:
                if vote:
                    raise ValueError(f"node {nodeid} is down")
                continue
            try:
                self._simulation.qdevice(nodeid, vote)
            except CsError as error:
                raise ValueError(f"quorum device on node {nodeid}: {error}") from None

    def _reload(self, arguments: Sequence[str]) -> None:
        if arguments:
            raise ValueError("'reload' takes no arguments")
        if self._read_config is None:
            raise ValueError("'reload' only works if the cluster was started with --config")
        self._simulation.read_config = self._read_config
        try:
            self._simulation.reload_from_file()
        except (ValueError, OSError) as error:
            raise ValueError(f"reload failed: {error}") from None

    def _link(self, arguments: Sequence[str]) -> None:
        if len(arguments) not in (3, 4) or arguments[0].lower() not in _SUBCOMMANDS["link"]:
            raise ValueError(
                "'link' takes an action (down, up, latency or loss) and two nodes "
                "(for example, 'link down 1 2')"
            )
        action = arguments[0].lower()
        node = _parse_number(arguments[1], "node id")
        peer = _parse_number(arguments[2], "node id")
        has_value = len(arguments) == 4

        if action in ("down", "up"):
            number = _parse_number(arguments[3], "link number") if has_value else None
            self._simulation.link(node, peer, number, connected=action == "up")
            return

        if not has_value:
            raise ValueError(
                f"'link {action}' takes two nodes and a number (for example, 'link {action} 1 2 0.2')"
            )
        try:
            value = float(arguments[3])
        except ValueError:
            raise ValueError(f"{arguments[3]!r} is not a number") from None
        if action == "latency":
            self._simulation.link(node, peer, latency=value)
        else:
            self._simulation.link(node, peer, loss=value)

    def _latency(self, arguments: Sequence[str]) -> None:
        self._link(["latency", *arguments])

    def _show(self, arguments: Sequence[str]) -> None:
        """Do nothing, because the caller already displays the nodes after each command."""

    def _help(self, arguments: Sequence[str]) -> None:
        for usage, description in HELP:
            prefix = f"  {usage:36} "
            indent = " " * len(prefix)
            click.echo(textwrap.fill(description, 79, initial_indent=prefix, subsequent_indent=indent))

    def _exit(self, arguments: Sequence[str]) -> None:
        raise Exit

    def _parse_nodes(self, arguments: Iterable[str]) -> dict[int, int]:
        """Parse node arguments into a mapping from node id to partition."""
        known = self._simulation.config.nodeids
        nodes: dict[int, int] = {}
        for argument in arguments:
            partition = 0
            node_list = argument
            if ":" in argument:
                partition_text, node_list = argument.split(":", 1)
                partition = _parse_number(partition_text, "partition number")
            for item in node_list.split(","):
                nodeid = _parse_number(item, "node id")
                if nodeid not in known:
                    raise ValueError(f"no such node: {nodeid}; the nodes are {', '.join(map(str, known))}")
                nodes[nodeid] = partition
        if not nodes:
            raise ValueError("missing node ids (for example, 'up 1,2' or 'split 1:3')")
        return nodes

    def _move(self, nodes: dict[int, int]) -> None:
        self._assigned_partitions |= nodes
        self._simulation.partition(*_groups(self.partitions))


def _groups(partitions: Mapping[int, int]) -> list[set[int]]:
    groups: defaultdict[int, set[int]] = defaultdict(set)
    for nodeid, number in partitions.items():
        groups[number].add(nodeid)
    return list(groups.values())


def _canonical_name(word: str) -> str:
    name = word.lower()
    return _ALIASES.get(name, name)


def _parse_number(text: str, description: str) -> int:
    if not text.isdecimal():
        raise ValueError(f"invalid {description}: {text!r}")
    return int(text)
