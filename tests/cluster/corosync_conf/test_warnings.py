"""Tests of the warnings about likely mistakes, and of errors whose real cause is on another line."""

from __future__ import annotations

import pytest

from tests.check.configurations import conf
from votequorum_ipc.cluster import ConfigurationError
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf

NODE = "        ring0_addr: 10.0.0.1\n"
BEGINNING = "totem {\n    version: 2\n    cluster_name: test\n"
NOT_CLOSED = {
    "the node section opened on line 6 is not closed before line 9": conf(3).replace(f"{NODE}    }}\n", NODE),
    "the nodelist section opened on line 5 is not closed before line 18": conf(3).replace(
        "}\nquorum", "quorum"
    ),
    "the totem section opened on line 1 is not closed before line 4": conf(3).replace(
        f"{BEGINNING}}}\n", BEGINNING
    ),
}


def messages_for(text: str) -> tuple[str, ...]:
    """Return the warnings about a file, or the suggested fix if the file is rejected."""
    try:
        return parse_corosync_conf(text).warnings
    except ConfigurationError as error:
        return (error.remedy,)


@pytest.mark.parametrize("text", NOT_CLOSED.values(), ids=NOT_CLOSED)
@pytest.mark.parametrize("end", ["", "}\n"])
def test_unclosed_section_is_reported(text: str, end: str) -> None:
    """The message gives the line on which the next section begins."""
    [cause] = [cause for cause, file in NOT_CLOSED.items() if file == text]
    assert cause in messages_for(text + end)


def test_dotted_section_name_is_not_nested() -> None:
    assert messages_for("old.quorum {\n}\n" + conf(3)) == ()


def test_first_of_two_config_errors_is_reported() -> None:
    """An unclosed section later in the file does not replace the remedy."""
    text = conf(3).replace("version: 2", "version: two").replace(f"{NODE}    }}\n", NODE)
    with pytest.raises(ConfigurationError, match=r"line 2: .* expected to be integer"):
        parse_corosync_conf(text)


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("provider: ", "corosync_votequorum"),
        ("version: 2\n    transport: ", "knet"),
        ("version: 2\n    link_mode: ", "passive"),
        ("version: 2\n    crypto_hash: ", "sha256"),
        ("version: ", "2"),
        ("nodeid: ", "3"),
        ("ring0_addr: ", "10.0.0.3"),
    ],
)
def test_error_explains_that_comments_need_their_own_line(key: str, value: str) -> None:
    before = key.partition("\n")[0] if "\n" in key else key + value
    text = conf(3).replace(before, f"{key}{value}  # note")
    with pytest.raises(ConfigurationError, match=f"on its own line; corosync reads '{value}  # note'"):
        parse_corosync_conf(text)


@pytest.mark.parametrize("value", ["db1  # old box", '"db1"'])
def test_comment_or_quotes_in_node_name_cause_warning(value: str) -> None:
    """corosync treats a trailing comment or quotes as part of the node name."""
    conf_ = parse_corosync_conf(conf(3).replace("nodeid: 1", f"nodeid: 1\n        name: {value}"))
    assert conf_.cluster.nodes[0].name == value
    [warning] = conf_.warnings
    assert warning.startswith("line 8: ")


def test_duplicate_node_name_warns_once() -> None:
    text = (
        conf(3)
        .replace("nodeid: 1", "nodeid: 1\n        name: db")
        .replace("nodeid: 2", "nodeid: 2\n        name: db")
    )
    [warning] = parse_corosync_conf(text).warnings
    assert warning.startswith("2 nodes have the name db")


@pytest.mark.parametrize(
    ("before", "added", "hint"),
    [
        (NODE, "votes: 2", "did you mean quorum_votes?"),
        (BEGINNING, "cipher: aes256", "did you mean crypto_cipher?"),
        ("quorum {\n", "votes_tracking: 1", "did you mean expected_votes_tracking?"),
        (BEGINNING, "interface {\ntransport: udpu\n}", "transport belongs in the totem section"),
        ("quorum {\n", "timeout: 5000", "timeout belongs in the quorum.device section"),
        (BEGINNING, "two_node: 1", "two_node belongs in the quorum section"),
        ("quorum {\n", "Two_Nodes: 1", "did you mean two_node?"),
        (BEGINNING, "interface.ttl: 1", "put ttl inside totem.interface { }"),
    ],
    ids=[
        "votes",
        "cipher",
        "several words",
        "outer section",
        "inner section",
        "other section",
        "typo",
        "dotted",
    ],
)
def test_hint_for_ignored_key(before: str, added: str, hint: str) -> None:
    [warning] = messages_for(conf(3).replace(before, f"{before}{added}\n"))
    assert warning.endswith(f"has no effect: {hint}")


def test_long_prefix_is_no_hint() -> None:
    """Several obsolete keys end in `_timeout`, but the user means `token`."""
    [warning] = messages_for(conf(3).replace(BEGINNING, f"{BEGINNING}timeout: 3000\n"))
    assert "rrp_" not in warning


def test_quorum_votes_beside_node_list() -> None:
    [warning] = messages_for(conf(3, "votes: 2"))
    assert warning.startswith("quorum.votes has no effect")
    assert "quorum_votes" in warning


def test_quorum_votes_without_node_list() -> None:
    quorum = "quorum {\nprovider: corosync_votequorum\nexpected_votes: 3\nvotes: 2\n}\n"
    assert not any("quorum_votes" in message for message in messages_for(f"{BEGINNING}}}\n{quorum}"))


@pytest.mark.parametrize(
    "lines",
    [
        ["auto_tie_breaker: 1"],
        ["device {", "model: net", "heuristics {", 'exec_a: "/my check" #1', "}", "}"],
        ["device {", "model: disk", "disk {", "path: /dev/sda", "}", "}"],
        ["device {", "model: disk", "logging {", "}", "}"],
    ],
    ids=["tie breaker", "command line", "own model", "own subsection"],
)
def test_valid_quorum_option_is_quiet(lines: list[str]) -> None:
    assert messages_for(conf(2, *lines)) == ()


def test_unknown_section_hides_no_typo() -> None:
    typo, unknown = messages_for('service {\nname: "a"\n}\n' + conf(2, "two_nodes: 1", "extra {", "}"))
    assert typo.endswith("did you mean two_node?")
    assert "quorum.extra" in unknown


@pytest.mark.parametrize(
    "later", ['nozzle {\nname: "a"\n}\n', "system {\nlogging {\n}\n}\n"], ids=["quotes", "unclosed"]
)
def test_later_mistake_keeps_remedy(later: str) -> None:
    text = conf(2).replace(BEGINNING, f"{BEGINNING}transport: tcp\n")
    assert messages_for(text + later) == ("use transport: knet",)
