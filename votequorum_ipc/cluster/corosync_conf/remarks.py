"""Warnings about settings that corosync accepts but that are probably mistakes."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from typing import Final

from ...types import TieBreaker
from ..config import PROVIDER, ClusterConfig, ConfigurationError
from ..options import TIE_BREAKER, TIE_BREAKER_NODE
from .hints import value_hint
from .keys import FileKeys, ParsedFile, get_number, get_string, get_string_or
from .lines import Opening, Setting
from .nodes import ListedNode
from .releases import STRICT_PING_TIMERS
from .sections import CIPHER_ALIASES, KNOWN_KEYS, first_release, is_known, is_section
from .timers import link_timeout
from .totem import crypto

_SIMILARITY_CUTOFF: Final = 0.8
_COMMENT_OR_QUOTE: Final = re.compile(r"\s#|^[\"']")
_DEFAULT_KEYFILE: Final = "/etc/corosync/authkey"
_MIN_LINK_TIMEOUT_MS: Final = 200


@dataclass(frozen=True)
class Mistake:
    """A likely mistake in a file."""

    message: str
    subject: Hashable
    """Identifies the mistake without line numbers, so that we can recognize it in an edited file."""


@dataclass(frozen=True)
class Requirement:
    """A condition for starting corosync that can only be checked on the nodes themselves."""

    subject: str
    items: tuple[str, ...] = ()
    """The hosts, users or files that the subject refers to, if it introduces a list."""

    def __str__(self) -> str:
        """Return a phrase that you can list under a heading such as "Not checked"."""
        if not self.items:
            return self.subject
        return f"{self.subject}: {', '.join(self.items)}"


def file_mistakes(
    parsed: ParsedFile, nodes: Sequence[ListedNode], cluster: ClusterConfig
) -> Iterator[Mistake]:
    """Yield all likely mistakes in a file. Likely root causes come first."""
    yield from _ignored_key_warnings(parsed)
    yield from _nodelist_warnings(parsed)
    yield from _value_warnings(parsed)
    yield from _cipher_warnings(parsed.entries)
    yield from map(_mistake_without_line, quorum_warnings(parsed.entries, cluster))
    yield from _startup_warnings(nodes)
    yield from map(_mistake_without_line, _node_warnings(nodes))
    if parsed.release >= STRICT_PING_TIMERS:
        yield from map(_mistake_without_line, link_warnings(parsed.entries, nodes))


def root_cause(error: ConfigurationError, parsed: ParsedFile) -> str:
    """Check whether `error` was really caused by a malformed value or an unclosed section.

    If it was, return a hint. Otherwise, return an empty string.
    """
    if error.key:
        for setting in parsed.settings:
            if setting.line == error.line and value_hint(setting.value):
                return value_hint(setting.value)
    openings = parsed.openings
    if error.line:
        openings = [opening for opening in openings if opening.line < error.line]
    unclosed = _unclosed_section(openings)
    return unclosed.message if unclosed else ""


def _unclosed_section(openings: Sequence[Opening]) -> Mistake | None:
    """Find the first section that seems to be missing its closing brace."""
    opened_at: dict[str, int] = {}
    for line, section in openings:
        parent = section.rpartition(".")[0]
        if parent in opened_at and _is_nested_too_deeply(section):
            name = parent.rpartition(".")[2]
            start = opened_at[parent]
            message = f"the {name} section opened on line {start} is not closed before line {line}"
            return Mistake(message, subject=("unclosed", name))
        opened_at[section] = line
    return None


def _is_nested_too_deeply(section: str) -> bool:
    """Return whether a section is invalid here, but would be valid at a shallower nesting level."""
    if is_section(section):
        return False
    *parents, name = section.split(".")
    return any(is_section(".".join([*parents[:depth], name])) for depth in range(len(parents)))


def quorum_warnings(entries: FileKeys, cluster: ClusterConfig) -> Iterator[str]:
    """Yield warnings about quorum options that do not do what the file's author probably intended."""
    if not cluster.provider:
        yield (
            "quorum.provider is not set, so votequorum is disabled and every node is always quorate; "
            f"add 'provider: {PROVIDER}' to the quorum section"
        )
    if cluster.auto_tie_breaker is TieBreaker.NONE and get_number(entries, TIE_BREAKER, 0):
        yield (
            f"{TIE_BREAKER_NODE} must be lowest, highest or a list of node ids, got "
            f"{get_string(entries, TIE_BREAKER_NODE)!r}; votequorum disables auto_tie_breaker"
        )
    if cluster.nodes and "quorum.votes" in entries:
        yield "quorum.votes has no effect beside a node list; to give a node more votes, set its quorum_votes"
    if cluster.device is None and any(name.startswith("quorum.device.") for name in entries):
        yield "quorum.device has no model: votequorum ignores the whole section"


def link_warnings(entries: FileKeys, nodes: Sequence[ListedNode]) -> Iterator[str]:
    """Yield a warning for each link whose timeout is too short for recent versions of knet."""
    if get_string_or(entries, "totem.transport", "knet") != "knet":
        return
    node_counts = Counter(link for node in nodes for link in node.links)
    for link in sorted(node_counts):
        timeout = link_timeout(entries, link, node_counts[0])
        if timeout < _MIN_LINK_TIMEOUT_MS:
            yield (
                f"with knet 1.27 or later, corosync will not start, because the timeout of link {link} is "
                f"{timeout} ms; knet_ping_timeout must be at least {_MIN_LINK_TIMEOUT_MS} ms, and defaults "
                "to the token timeout divided by knet_pong_count"
            )


def _startup_warnings(nodes: Sequence[ListedNode]) -> Iterator[Mistake]:
    for node in nodes:
        if error := node.startup_error:
            message = f"{node} can never join, but still counts toward the expected votes: {error}"
            yield Mistake(message, subject=(str(node), error.reason, error.remedy))


def _node_warnings(nodes: Sequence[ListedNode]) -> Iterator[str]:
    name_counts = Counter(get_string(node.keys, "name") for node in nodes)
    for name, count in name_counts.items():
        if name and count > 1:
            yield (
                f"{count} nodes have the name {name}, so you can't select them by name on the command line; "
                "give each node a unique name"
            )
    dns_dependent = [str(node) for node in nodes if node.nodeid is None]
    if dns_dependent:
        yield (
            f"no nodeid is set for {', '.join(dns_dependent)}. corosync derives a missing id from the node's "
            "IP address, but this tool doesn't resolve host names, so it assigns ids in file order instead"
        )


def _value_warnings(parsed: ParsedFile) -> Iterator[Mistake]:
    """Yield a warning for each value that contains a comment or starts with a quote."""
    for setting in parsed.settings:
        # The values of exec_* are command lines, which may legitimately contain '#' and quotes.
        if not _COMMENT_OR_QUOTE.search(setting.value) or setting.key.startswith("exec_"):
            continue
        if is_known(setting.section, setting.key):
            yield _mistake_on_line(setting.line, value_hint(setting.value))


def _cipher_warnings(entries: FileKeys) -> Iterator[Mistake]:
    cipher = get_string_or(entries, "totem.crypto_cipher", "")
    if cipher in CIPHER_ALIASES:
        yield _mistake_on_line(
            entries["totem.crypto_cipher"].line,
            f"corosync ignores the cipher name {cipher} and uses its default, which in some builds is no "
            f"encryption; use {CIPHER_ALIASES[cipher]}",
        )


def _nodelist_warnings(parsed: ParsedFile) -> Iterator[Mistake]:
    lines = [opening.line for opening in parsed.openings if opening.section == "nodelist"]
    for line in lines[1:]:
        yield _mistake_on_line(
            line,
            "a second nodelist section overwrites the nodes in the first, because corosync "
            "starts numbering the nodes from 0 again; merge the two sections",
        )


def _mistake_on_line(line: int, description: str) -> Mistake:
    return Mistake(f"line {line}: {description}", subject=description)


def _mistake_without_line(message: str) -> Mistake:
    return Mistake(message, subject=message)


def _ignored_key_warnings(parsed: ParsedFile) -> Iterator[Mistake]:
    """Yield a warning for each misspelled or misplaced key, then one that lists all other unknown names."""
    unknown: dict[str, int] = {}
    unclosed = _unclosed_section(parsed.openings)
    if unclosed:
        yield unclosed
    else:
        for line, section in parsed.openings:
            if not is_section(section) and is_section(section.rpartition(".")[0]):
                unknown.setdefault(section, line)

    for setting in parsed.settings:
        if not is_section(setting.section):
            continue  # The whole section has already been reported.
        is_supported = parsed.release >= first_release(setting.section, setting.key)
        if is_known(setting.section, setting.key) and is_supported:
            continue
        hint = _unknown_key_hint(setting)
        if hint:
            yield _mistake_on_line(setting.line, f"{setting.path} has no effect: {hint}")
        else:
            unknown.setdefault(setting.path, setting.line)

    if unknown:
        listed = ", ".join(f"{path} (line {line})" for path, line in unknown.items())
        yield Mistake(f"corosync ignores these unknown names: {listed}", subject=frozenset(unknown))


def _unknown_key_hint(setting: Setting) -> str:
    """Return a likely fix for a key that has no effect, or "" if there is none."""
    section, _, key = setting.path.rpartition(".")
    since = first_release(section, key)
    if since:
        return f"it requires corosync {'.'.join(map(str, since))}"
    if is_known(section, key):
        return f"put {key} inside {section} {{ }}"
    candidates = KNOWN_KEYS.get(setting.section, {})
    similar = get_close_matches(setting.key.lower(), candidates, n=1, cutoff=_SIMILARITY_CUTOFF)
    if similar:
        return f"did you mean {similar[0]}?"
    prefixed = [name for name in candidates if name.partition("_")[2] == setting.key]
    sections = [name for name in KNOWN_KEYS if is_known(name, setting.key)]
    # A key that is only nested at the wrong depth, such as `transport` in `interface`, needs no prefix.
    if prefixed and not any(_are_nested(setting.section, name) for name in sections):
        return f"did you mean {' or '.join(prefixed)}?"
    if sections:
        return f"{setting.key} belongs in the {sections[0]} section"
    return ""


def _are_nested(first: str, second: str) -> bool:
    """Return whether one of two sections is inside the other."""
    return first.startswith(f"{second}.") or second.startswith(f"{first}.")


def host_dependencies(parsed: ParsedFile, nodes: Sequence[ListedNode]) -> Iterator[Requirement]:
    """Yield the startup requirements that can only be checked on the nodes themselves."""
    yield Requirement("whether each node's addresses are configured on an interface")
    yield Requirement("the files in the uidgid.d directory next to this file")

    host_names = []
    for node in nodes:
        host_names += node.host_names
    if host_names:
        yield Requirement("the IP addresses of these hosts", _unique(host_names))
    without_address = [str(node) for node in nodes if 0 not in node.links and not node.startup_error]
    if without_address:
        subject = "whether each node that has no ring0_addr is named after its host"
        yield Requirement(subject, tuple(without_address))
    yield from _file_and_user_dependencies(parsed)


def _file_and_user_dependencies(parsed: ParsedFile) -> Iterator[Requirement]:
    entries = parsed.entries
    if crypto(entries, parsed.release) != ("none", "none") and "totem.key" not in entries:
        yield Requirement(f"the key file {get_string(entries, 'totem.keyfile') or _DEFAULT_KEYFILE}")

    users = []
    log_files = []
    for setting in parsed.settings:
        if setting.section == "uidgid" and not setting.value.isdecimal():
            users.append(setting.value)
        elif setting.key == "logfile" and setting.path.startswith("logging"):
            log_files.append(setting.value)
    if users:
        yield Requirement("whether these users and groups exist", _unique(users))
    if log_files:
        yield Requirement("write access to these log files", _unique(log_files))

    state_dir = get_string(entries, "system.state_dir")
    if state_dir:
        yield Requirement(f"the directory {state_dir}")


def _unique(items: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(items))
