"""The quorum-related settings of corosync.conf. Fields have the same names as the options in the file.

Sources: votequorum(5) and corosync.conf(5).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, fields, replace
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from .._util.pickling import has_added_fields
from ..types import TieBreaker, TypedValue, ValueType, parse_tie_breaker

PROVIDER = "corosync_votequorum"
"""The only valid value of `quorum.provider`."""

MAX_UINT32 = 2**32 - 1
"""The maximum node id, vote count or timeout. All three are uint32 on the wire and in cmap."""


class ConfigurationError(ValueError):
    """Raised for a configuration that corosync would reject at startup.

    Attributes:
        reason: The error that corosync reports.
        key: The cmap name of the offending key, if known.
        line: The line number of the key, if the configuration comes from a file.
        remedy: A suggested fix, if there is one.
    """

    def __init__(self, reason: str, *, key: str = "", line: int | None = None, remedy: str = "") -> None:
        super().__init__(reason)
        self.reason = reason
        self.key = key
        self.line = line
        self.remedy = remedy

    def __str__(self) -> str:
        message = self.reason.rstrip(".")
        if self.line:
            message = f"line {self.line}: {message}"
        if message and self.remedy:
            return f"{message}; {self.remedy}"
        return message or self.remedy


class Option(NamedTuple):
    """Describes a key in the `quorum` or `quorum.device` section.

    The key's value is stored in the `ClusterConfig` or `DeviceConfig` field of the same name.
    """

    name: str
    type: ValueType
    """The key's type in cmap. Boolean options are UINT8."""
    absent: Any
    """The value of the field if the file does not set the key."""
    least: int = 0
    """The minimum value, if the key is numeric. The maximum is always `MAX_UINT32`."""
    at_start: bool = False
    """Whether votequorum reads the key only at startup. Such keys are read-only in cmap."""


def _option(default: Any, type_: ValueType, **metadata: Any) -> Any:
    """Declare a dataclass field as an `Option`. `metadata` supplies the `Option`'s other attributes."""
    return field(default=default, metadata={"type": type_, "absent": default, **metadata})


def _options(cls: type) -> tuple[Option, ...]:
    return tuple(Option(member.name, **member.metadata) for member in fields(cls) if member.metadata)


@has_added_fields
@dataclass(frozen=True, slots=True)
class NodeConfig:
    """A `nodelist.node` section.

    Args:
        nodeid: The node's id.
        votes: The value of `quorum_votes`.
        name: The node's name. A simulated daemon reports the name, but it has no effect on quorum.
        addresses: The node's address on each link, indexed by link number. The address is "" for a link that
            isn't configured.
    """

    nodeid: int
    votes: int = 1
    name: str = ""
    addresses: tuple[str, ...] = ()
    # False if the node comes from a corosync.conf with which it can't join, as with a duplicate address.
    _can_start: bool = field(default=True, repr=False, compare=False, kw_only=True)

    @property
    def node_id(self) -> int:
        """The same as `nodeid`."""
        return self.nodeid

    @property
    def links(self) -> dict[int, str]:
        """The node's addresses, by link number."""
        return {number: address for number, address in enumerate(self.addresses) if address}


@has_added_fields
@dataclass(frozen=True, slots=True)
class DeviceConfig:
    """The `quorum.device` section, which allows a quorum device to vote.

    Args:
        model: The device model. Any non-empty name enables the device.
        votes: The device's votes. The default is one less than the number of nodes.
        timeout: The maximum time between two polls of the device, in milliseconds.
        sync_timeout: How long a membership change waits for the device to poll, in milliseconds.
    """

    model: str = _option("net", ValueType.STRING, absent="")
    votes: int | None = _option(None, ValueType.UINT32)
    timeout: int = _option(10_000, ValueType.UINT32, least=1)
    sync_timeout: int = _option(30_000, ValueType.UINT32, least=1)
    # True if the rest of this section is in `ClusterConfig.file_keys`. Otherwise, this stands for any device.
    _is_parsed: bool = field(default=False, repr=False, compare=False, kw_only=True)


@has_added_fields
@dataclass(frozen=True, slots=True)
class ClusterConfig:
    """The quorum-related settings of corosync.conf, shared by all nodes.

    The fields that aren't listed below are boolean options. See votequorum(5) for what they do.

    Args:
        nodes: The node list.
        expected_votes: The expected votes. The default is the sum of the nodes' votes.
        wait_for_all: Defaults to the value of `two_node`.
        last_man_standing_window: How long to wait before lowering the expected votes, in milliseconds.
        auto_tie_breaker: A `TieBreaker`, or node ids in order of precedence. The spellings of corosync.conf,
            such as 1, "highest" or "2 3", are converted. An unknown string raises `ConfigurationError`.
        device: The quorum device, if there is one.
        cluster_name: `totem.cluster_name`.
        provider: The quorum provider. With "", votequorum is not loaded and every node is always quorate.
        file_keys: If the configuration was read from a file, all the keys in that file. A simulated daemon
            publishes them in cmap.
        token: `totem.token` in milliseconds. The default is the value in `file_keys`, or else 3000.
    """

    # The fields declared with `_option` define the keys of the quorum section. The `options` module uses them
    # to read and write corosync.conf and to fill in cmap, so we don't need to list the keys anywhere else.
    nodes: tuple[NodeConfig, ...]
    expected_votes: int | None = _option(None, ValueType.UINT32)
    two_node: bool = _option(False, ValueType.UINT8)
    wait_for_all: bool | None = _option(None, ValueType.UINT8, at_start=True)
    last_man_standing: bool = _option(False, ValueType.UINT8, at_start=True)
    last_man_standing_window: int = _option(10_000, ValueType.UINT32, at_start=True)
    auto_tie_breaker: TieBreaker | tuple[int, ...] = _option(  # noqa: RUF009 - returns a dataclass field
        TieBreaker.NONE, ValueType.UINT8, at_start=True
    )
    allow_downscale: bool = _option(False, ValueType.UINT8, at_start=True)
    expected_votes_tracking: bool = _option(False, ValueType.UINT8, at_start=True)
    device: DeviceConfig | None = None
    cluster_name: str = ""
    provider: str = _option(PROVIDER, ValueType.STRING, absent="")
    file_keys: Mapping[str, TypedValue] = field(default_factory=dict, compare=False, repr=False)
    token: int | None = None

    def __post_init__(self) -> None:
        if not isinstance(self.auto_tie_breaker, TieBreaker):
            object.__setattr__(self, "auto_tie_breaker", _tie_breaker(self.auto_tie_breaker))

    @classmethod
    def of(cls, nodes: int | Iterable[int], **options: Any) -> ClusterConfig:
        """Create a configuration in which every node has one vote.

        Args:
            nodes: The number of nodes, or their ids.
            **options: The other fields.

        Raises:
            TypeError: If `nodes` has the wrong type, or an option is unknown.
        """
        if isinstance(nodes, int):
            nodes = range(1, nodes + 1)
        elif isinstance(nodes, ClusterConfig):
            raise TypeError("nodes must be a number or node ids; pass a ClusterConfig as `config=`")
        elif not isinstance(nodes, Iterable):
            raise TypeError(f"nodes must be a number or node ids, got {nodes!r}")
        known = [member.name for member in fields(cls) if member.name != "nodes"]
        for name in options:
            if name not in known:
                raise TypeError(f"unknown option {name!r}; the cluster's options are {', '.join(known)}")
        return cls(nodes=tuple(NodeConfig(nodeid) for nodeid in nodes), **options)

    @property
    def nodeids(self) -> tuple[int, ...]:
        """The node ids, in configuration order."""
        return tuple([node.nodeid for node in self.nodes])

    def node(self, nodeid: int) -> NodeConfig:
        """Return the configuration of one node.

        Raises:
            KeyError: If there is no such node.
        """
        for node in self.nodes:
            if node.nodeid == nodeid:
                return node
        raise KeyError(nodeid)


def _tie_breaker(value: Any) -> Any:
    """Convert the spellings of corosync.conf, which would otherwise be taken for a list of node ids."""
    if value in (0, 1, "0", "1"):
        return TieBreaker(int(value))  # 1 selects the lowest node.
    if not isinstance(value, str):
        return value
    if value in ("none", "lowest", "highest") or all(map(str.isdecimal, value.split())):
        return parse_tie_breaker(True, value)
    raise ConfigurationError(f"auto_tie_breaker must be lowest, highest or node ids, got {value!r}")


def configuration(
    nodes: int | Iterable[int], options: Mapping[str, Any] = MappingProxyType({})
) -> ClusterConfig:
    """Create a typical configuration, with one vote per node and nodes named node1, node2 and so on.

    Args:
        nodes: The number of nodes, or their ids.
        options: The other fields of `ClusterConfig`.
    """
    config = ClusterConfig.of(nodes, **{"cluster_name": "simulated", **options})
    named_nodes = tuple(replace(node, name=f"node{node.nodeid}") for node in config.nodes)
    return replace(config, nodes=named_nodes)


QUORUM_OPTIONS: Final = _options(ClusterConfig)
"""The keys of the `quorum` section, in field order."""

DEVICE_OPTIONS: Final = _options(DeviceConfig)
"""The keys of the `quorum.device` section that votequorum reads."""
