"""Our parser and corosync interpret realistically edited files in the same way.

The default run uses a fixed seed. `pytest tests/against_corosync/test_conf_parser.py --thorough` tries a
thousand more files, which are different each time.
"""

from __future__ import annotations

import contextlib
import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.cluster.corosync_conf.rule_table import STORED
from votequorum_ipc.cluster import Cluster, ConfigurationError, GetInfo, Response, ServiceKind
from votequorum_ipc.cluster.corosync_conf import CorosyncConf, parse_corosync_conf
from votequorum_ipc.cluster.corosync_conf.keys import ParsedFile
from votequorum_ipc.cluster.corosync_conf.nodes import read_nodes
from votequorum_ipc.cluster.corosync_conf.releases import REFERENCE
from votequorum_ipc.cluster.corosync_conf.totem import check_totem
from votequorum_ipc.types import NodeInfo

from .edited_files import EDITS, FILES, SAVED_AS, Edit, edited
from .real_parser import ADDRESSES, NAMES, RealParser

pytestmark = pytest.mark.extended

UNRESOLVED = re.compile(
    r"(failed to parse node|An IPV6 network requires .* for) address '[a-zA-Z][\w-]*'|is not found in /etc/"
)
"""Errors for an unknown host, user or group. They may hide a later error that our parser reports."""
DUPLICATE_NODEID = re.compile(r"Nodeid \d+ appears twice")
FIGURES = ("node_expected_votes", "quorum", "flags")

HOST_DEPENDENT_ERRORS = {
    "No valid name found": "is named after its host",
    "failed to parse": "the IP addresses of these hosts",
    "An IPV6 network requires": "the IP addresses of these hosts",
    "appears twice": "the IP addresses of these hosts",
    "is not found in /etc/": "whether these users and groups exist",
    "Can't open logfile": "write access to these log files",
    "are now bound to localhost": "addresses are configured on an interface",
}
"""Maps corosync's machine-dependent errors to the notes that our parser gives instead."""

edits = st.lists(st.tuples(st.sampled_from([*EDITS]), st.integers(0, 59), st.integers(0, 199)), max_size=3)
files = st.builds(
    edited, st.integers(0, len(FILES) - 1), edits, st.just("plain") | st.sampled_from([*SAVED_AS])
)


@pytest.mark.parametrize("file", range(len(FILES)))
def test_sample_files_are_parsed_like_corosync(file: int, reference_parser: RealParser) -> None:
    content = edited(file, [])
    assert not reference_parser.read(content).refusal
    check(content, reference_parser)


def test_file_cannot_raise_priority(reference_parser: RealParser) -> None:
    assert not reference_parser.read(edited(0, []) + b"logging {\nto_stderr: yes\n}\n").refusal
    assert "Could not set SCHED_RR" in reference_parser.log_text()


def test_node_with_zero_address_never_joins(reference_parser: RealParser) -> None:
    """The node id derived from 0.0.0.0 is 0, so the node never joins."""
    content = edited(1, []).replace(b"ring0_addr: 10.77.0.2", b"ring0_addr: 0.0.0.0")
    assert len(parse_corosync_conf(content).absent) == 1
    check(content, reference_parser)


@pytest.mark.parametrize(
    "timers",
    [
        ["token: 4294966646"],
        ["token: 4294966700"],
        ["token_coefficient: 4294964296"],
        ["token: 4294967295", "token_coefficient: 3001"],
    ],
)
def test_token_timeout_wraps_at_32_bits(timers: list[str], reference_parser: RealParser) -> None:
    """With three nodes, corosync adds the coefficient to the token timeout in 32 bits."""
    content = edited(2, []) + "\n".join(["", "totem {", *timers, "}", ""]).encode()
    assert len(parse_corosync_conf(edited(2, [])).cluster.nodes) == 3
    check(content, reference_parser)


@pytest.mark.parametrize("votes", [2**32 - 2, 2**32 - 1])
def test_sum_of_votes_wraps_at_32_bits(votes: int, reference_parser: RealParser) -> None:
    content = edited(2, []).replace(b"quorum_votes: 2", b"quorum_votes: %d" % votes)
    assert votes in [node.votes for node in parse_corosync_conf(content).cluster.nodes]
    check(content, reference_parser)


def test_several_duplicate_nodeids(reference_parser: RealParser) -> None:
    content = edited(0, [("repeat a section", 11, 1)] * 2)
    assert "appears twice" in reference_parser.read(content).refusal
    check(content, reference_parser)


def test_host_has_no_listed_address(reference_parser: RealParser) -> None:
    """corosync rejects the file here, but would accept it on one of the listed nodes."""
    content = edited(0, []).replace(b"10.77.0.", b"10.78.0.")
    assert "No valid name found" in reference_parser.read(content).refusal
    check(content, reference_parser)


@pytest.mark.parametrize("first_address", [b"10.77.0.1", b"10.78.0.1", b"0", b"10.77.0.1/24"])
def test_nodes_fail_with_different_errors(first_address: bytes, reference_parser: RealParser) -> None:
    """corosync runs as the second node if its host doesn't have the address of the first."""
    content = edited(0, []).replace(b"10.77.0.1", first_address).replace(b"nodeid: 2", b"nodeid: 0")
    assert "requires an explicit nodeid" in reference_parser.read(content).refusal
    check(content, reference_parser)


@pytest.mark.parametrize(
    "key", ["totem.transport", "totem.link_mode", "totem.keyfile", "totem.secauth", "system.state_dir"]
)
def test_empty_value_is_not_the_default(key: str, reference_parser: RealParser) -> None:
    section, name = key.split(".")
    check(edited(0, []) + f"{section} {{\n{name}:\n}}\n".encode(), reference_parser)


@pytest.mark.parametrize(
    ("file", "edits"),
    [
        (0, [("add a comment behind a line", 11, 0), ("add a comment behind a line", 16, 0)]),
        (0, [("write a line in another case", 18, 0), ("replace a value", 11, 39)]),
        (1, [("replace a value", 28, 29), ("repeat a section", 34, 182), ("replace a value", 9, 150)]),
        (3, [("repeat a section", 9, 73), ("replace a value", 44, 156)]),
    ],
    ids=["no valid address", "two local nodes", "unknown host", "unknown user"],
)
def test_first_error_depends_on_the_host(file: int, edits: list[Edit], reference_parser: RealParser) -> None:
    content = edited(file, edits)
    assert reference_parser.read(content).refusal
    check(content, reference_parser)


def test_udp_node_has_an_extra_link(reference_parser: RealParser) -> None:
    content = edited(3, []).replace(b"nodeid: 4", b"nodeid: 4\nring1_addr: 10.77.1.4")
    assert "No multicast address" in reference_parser.read(content).refusal
    check(content, reference_parser)


@settings(max_examples=20, derandomize=True)
@given(files)
def test_fuzzed_files_are_parsed_like_corosync(reference_parser: RealParser, content: bytes) -> None:
    check(content, reference_parser)


@pytest.mark.thorough
@pytest.mark.timeout(1800)
@settings(max_examples=1000)
@given(files)
def test_long_parser_fuzz_run_matches_corosync(reference_parser: RealParser, content: bytes) -> None:
    check(content, reference_parser)


def check(content: bytes, corosync: RealParser) -> None:
    """Compare how corosync and our parser interpret a file."""
    real, ours = corosync.read(content), read(content)
    if isinstance(ours, ConfigurationError):
        assert real.refusal, f"corosync accepts the file, but our parser rejects it: {ours}"
        reasons = [ours.reason, *errors_of_all_nodes(content)]
        assert any(same_error(reason, real.refusal) for reason in reasons), ours
    elif real.refusal:
        assert depends_on_the_machine(real.refusal, ours), real.refusal
    else:
        # corosync overwrites `bindnetaddr` with its own address, and sets no `nodeid` for a node that can
        # never join.
        unsure = (".bindnetaddr", ".nodeid") if ours.absent or ids_depend_on_dns(ours) else (".bindnetaddr",)
        written = {name: value for name, value in ours.keys.items() if not name.endswith(unsure)}
        assert written == {name: real.keys.get(name) for name in written}
        if real.info and not ids_depend_on_dns(ours):
            assert real.nodeid not in ours.absent
            assert figures(ours, real.nodeid) == tuple(real.info[name] for name in FIGURES)


def same_error(reason: str, log: str) -> bool:
    """Return whether corosync logged our error message, or an error caused by an unresolvable name."""
    # corosync calls the local node's address the "bindnet address". We also decode our message in the same
    # way as the log.
    said, ours = log.replace("bindnet", "node"), reason.replace("bindnet", "node")
    ours = ours.encode(errors="surrogateescape").decode(errors="replace")
    # corosync sorts the nodes' positions as strings. If several ids are duplicated among more than ten
    # nodes, it may therefore report a different one.
    if DUPLICATE_NODEID.search(ours) and DUPLICATE_NODEID.search(said):
        return True
    # Some files disable or redirect the log.
    return ours in said or "error" not in said or UNRESOLVED.search(said) is not None


def errors_of_all_nodes(content: bytes) -> list[str]:
    """Return each node's startup error.

    If no node can start, the parser reports the error of one of them. corosync reports that of the node that
    it takes for its own host, which may be any of them.
    """
    nodes = []
    with contextlib.suppress(ConfigurationError):
        entries = ParsedFile().read(content).entries
        nodes = read_nodes(entries)
        check_totem(entries, nodes, REFERENCE)
    return [node.startup_error.reason for node in nodes if node.startup_error]


def ids_depend_on_dns(conf: CorosyncConf) -> bool:
    """Whether node ids depend on a name server."""
    return "no nodeid is set" in " ".join(conf.warnings)


def read(content: bytes) -> CorosyncConf | ConfigurationError:
    """Return the parsed file, or the parser's error."""
    try:
        return parse_corosync_conf(content)
    except ConfigurationError as error:
        return error


def depends_on_the_machine(refusal: str, conf: CorosyncConf) -> bool:
    """Return whether the file might work on another machine, and our parser reports this."""
    left_out = " ".join(conf.not_looked_at)
    if "No valid name found" in refusal and not lists_this_host(conf):
        return "addresses are configured on an interface" in left_out
    of_this_node = {part for warning in conf.warnings for part in re.split("[:;] ", warning)}
    return any(reason in refusal for reason in of_this_node) or any(
        reason in refusal and what in left_out for reason, what in HOST_DEPENDENT_ERRORS.items()
    )


def lists_this_host(conf: CorosyncConf) -> bool:
    """Return whether a node may have an address of corosync's host. A node without an address may."""
    local = {"", *ADDRESSES, *NAMES}
    return any(not node.addresses or node.addresses[0] in local for node in conf.cluster.nodes)


def figures(conf: CorosyncConf, nodeid: int) -> tuple[int, int, int]:
    """Expected votes, quorum and flags of a node that is alone, according to the model."""
    cluster = Cluster(conf.cluster)
    cluster.up(nodeid)
    [(_, answer)] = cluster.request(cluster.connect(nodeid, ServiceKind.VOTEQUORUM), GetInfo())
    assert isinstance(answer, Response)
    assert isinstance(answer.value, NodeInfo)
    return answer.value.node_expected_votes, answer.value.quorum, int(answer.value.flags)


def test_duplicate_logger_key_keeps_first_value(reference_parser: RealParser) -> None:
    logger = "logging {\nlogging_daemon {\nname: corosync\nsubsys: QUORUM\ndebug: off\ndebug: maybe\n}\n}\n"
    content = edited(0, []) + logger.encode()
    assert parse_corosync_conf(content).keys["logging.logger_subsys.QUORUM.debug"] == "off"
    check(content, reference_parser)


@pytest.mark.parametrize(("content", "key", "value"), STORED.values(), ids=STORED)
def test_corosync_stores_the_same_key(content, key, value, reference_parser: RealParser) -> None:
    assert reference_parser.read(content).keys[key] == value == parse_corosync_conf(content).keys[key]
