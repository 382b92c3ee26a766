"""Check that the reference lists every C name, limit and option correctly."""

from __future__ import annotations

import enum
import inspect
import pkgutil
import re
from pathlib import Path
from typing import Any

import pytest

import votequorum_ipc
from harness.host import ROOT
from votequorum_ipc import errors, types
from votequorum_ipc._addresses import KNOWN_SERVICES
from votequorum_ipc.cluster.options import KEY_TYPES
from votequorum_ipc.daemon import limits as daemon_limits

REFERENCE = ROOT / "docs" / "reference"
C_API = (REFERENCE / "c-api.md").read_text()
HEADERS = Path("/usr/include/corosync")
LISTED = set(re.findall(r"^\| (`[^|]*) \|", C_API, re.MULTILINE))
NAMES = {name for cell in LISTED for name in re.findall(r"`(\w+)`", cell)}
ROWS = re.findall(r"^\| (`[^|]*) \| ([^|]*) \|$", C_API, re.MULTILINE)

FUNCTION = re.compile(r"\b((?:votequorum|quorum|cmap|corosync_cfg|cpg)_[a-z0-9_]+) *\(")
CALLBACK = re.compile(r"\(\*\s*(\w+_t)\)")
CONSTANT = re.compile(
    r"\b(?!\w+_H_DEFINED)((?:VOTEQUORUM|QUORUM|CMAP|COROSYNC_CFG|CFG|CPG|CS_TRACK|CS_DISPATCH)_\w*[A-Z0-9])\b"
)


def header(service: str) -> str:
    """Return one of corosync's C headers, with the comments removed."""
    try:
        text = (HEADERS / f"{service}.h").read_text()
    except FileNotFoundError:
        pytest.skip(f"corosync/{service}.h is not installed; run `make test` as root on Debian")
    return re.sub(r"/\*.*?\*/", "", text, flags=re.DOTALL)


@pytest.mark.parametrize("service", KNOWN_SERVICES)
def test_c_functions_documented(service: str) -> None:
    functions = {*FUNCTION.findall(header(service))}
    assert len(functions) > 9
    assert functions - NAMES == set()


@pytest.mark.parametrize("service", KNOWN_SERVICES)
def test_c_callbacks_documented(service: str) -> None:
    callbacks = {*CALLBACK.findall(header(service))}
    assert callbacks
    assert callbacks - NAMES == set()


@pytest.mark.parametrize("service", [*KNOWN_SERVICES, "corotypes"])
def test_c_constants_documented(service: str) -> None:
    constants = {*CONSTANT.findall(header(service))}
    assert constants
    assert constants - NAMES == set()


def resolve_name(path: str) -> Any:
    """Return the object that a dotted name in the table refers to."""
    found: Any = votequorum_ipc
    for part in path.split("."):
        found = getattr(found, part, None)
    return found


def test_documented_python_names_exist() -> None:
    mentioned = {name for _, text in ROWS for name in re.findall(r"`([A-Z]\w*\.\w+)`", text)}
    assert len(mentioned) > 60
    fields = {"NodeInfo.quorate", "NodeStatus.link_status", "Quorum.quorum_type"}
    missing = {name for name in mentioned if resolve_name(name) is None}
    assert missing <= fields


@pytest.mark.parametrize(
    ("prefix", "flags"),
    [
        ("VOTEQUORUM_INFO_", types.InfoFlags),
        ("CS_TRACK_", types.TrackFlags),
        ("CS_DISPATCH_", types.DispatchFlags),
    ],
)
def test_constant_names_match_c(prefix: str, flags: type[enum.Enum]) -> None:
    listed = {cell: text.split(",")[0] for cell, text in ROWS if cell.startswith(f"`{prefix}")}
    assert listed == {f"`{prefix}{name}`": f"`{flags.__name__}.{name}`" for name in flags.__members__}


def test_class_docstrings_describe_every_field() -> None:
    """`help()` shows a class's docstring, but not the strings that follow its fields."""
    exported = [getattr(votequorum_ipc, name) for name in votequorum_ipc.__all__]
    values = [cls for cls in exported if hasattr(cls, "__match_args__")]
    assert votequorum_ipc.NodeInfo in values
    assert votequorum_ipc.QuorumView in values
    for cls in values:
        described = re.findall(r"^    (\w+): ", inspect.getdoc(cls), re.MULTILINE)
        assert described == list(cls.__match_args__), cls


def test_error_table_matches_classes() -> None:
    """Each class has a row with its code, or is listed as unused."""
    text = (REFERENCE / "errors.md").read_text()
    rows = re.findall(r"^\| `(\w+)` \| .* \| `CS_ERR_(\w+)` \| (\d+) \|$", text, re.MULTILINE)
    for name, code, number in rows:
        cls = getattr(errors, name)
        assert (cls.code.name, int(cls.code)) == (code, int(number))
    unused = re.findall(r"`(\w+)`", re.search(r"The remaining classes are ([^.]*)", text)[1])
    classes = [
        name
        for name, value in vars(errors).items()
        if name in errors.__all__ and isinstance(value, type) and errors.CsError in value.__mro__[1:]
    ]
    assert sorted([name for name, _, _ in rows] + unused) == sorted(classes)


INTERNAL_LIMITS = {
    "changes in one `QuorumView`": "node.watch.CHANGE_LIMIT",
    "response timeout of `watch_quorum`": "node.watch.DEFAULT_TIMEOUT",
    "total size of partially reassembled cpg messages": "cpg.MAX_UNFINISHED_SIZE",
    "connections that `trace` tracks concurrently": "trace.tracer.MAX_CONNECTIONS",
    "minimum `last_man_standing_window` for `check`": "check.checker.MIN_WINDOW_MS",
    "minimum granted message size": "daemon.limits.MIN_GRANTED_MSG_SIZE",
    "maximum granted message size": "daemon.limits.MAX_GRANTED_MSG_SIZE",
    "connections per daemon": "daemon.limits.MAX_CONNECTIONS",
    "pending handshakes per service": "daemon.limits.MAX_HANDSHAKES",
    "handshake timeout": "daemon.limits.HANDSHAKE_SECONDS",
    "queued events per client": "daemon.limits.MAX_OUTBOX_BYTES",
    "queued events per cpg client": "daemon.limits.MAX_GROUP_OUTBOX_BYTES",
    "consecutive requests served for one client": "daemon.limits.MAX_BATCH",
    "iterators and trackers per cmap client": "daemon.limits.MAX_HANDLES",
    "keys that clients may add to a node's cmap": "daemon.limits.MAX_ADDED_KEYS",
    "length of a line of `serve`'s input": "cli.serve.line_input.MAX_LINE_LENGTH",
}
"""The constant behind each row of limits.md that names no public one."""


def documented_limits() -> dict[str, str]:
    """Return the value in each row of limits.md, by the path of its constant."""
    text = (REFERENCE / "limits.md").read_text()
    limits = {}
    for subject, value, rest in re.findall(r"^\| ([^|,]+)[^|]* \| ([\d.]+) \| (.*)$", text, re.MULTILINE):
        public = re.search(r"`votequorum_ipc\.([\w.]+)` \|$", rest)
        limits[public[1] if public else INTERNAL_LIMITS[subject]] = value
    return limits


LIMITS = documented_limits()


@pytest.mark.parametrize("path", LIMITS)
def test_limit_table_matches_constants(path: str) -> None:
    assert str(pkgutil.resolve_name(f"votequorum_ipc.{path}")) == LIMITS[path]


def test_daemon_limits_documented() -> None:
    names = {name for name in vars(daemon_limits) if name.isupper()}
    assert {name for name in names if f"daemon.limits.{name}" not in LIMITS} == {"BACKLOG"}


def test_quorum_options_documented() -> None:
    listed = {*re.findall(r"^\| `([^`]+)` \|", (REFERENCE / "configuration.md").read_text(), re.MULTILINE)}
    assert {*KEY_TYPES} - listed == set()
