"""Tests that `votequorum-ipc cmap` behaves like corosync-cmapctl, using a real corosync daemon."""

from __future__ import annotations

import contextlib
import json
import math
import os
import pty
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.daemon import Daemon
from harness.waiting import DEADLINE, eventually
from votequorum_ipc.cli.cmap import TYPE_NAMES, value_json, value_text
from votequorum_ipc.cmap import VALUE_MAXLEN

from .command import COMMAND, ENVIRONMENT, Result, run_cli, start, votequorum_ipc

VALUES = {
    "i8": "-128",
    "u8": "255",
    "i16": "-32768",
    "u16": "65535",
    "i32": "-2147483648",
    "u32": "4294967295",
    "i64": "-9223372036854775808",
    "u64": "18446744073709551615",
    "flt": "1.5",
    "dbl": "-2.25",
    "str": "two words",
}


def ours(daemon: Daemon, *arguments: str) -> Result:
    return votequorum_ipc(daemon, "cmap", *arguments)


def theirs(daemon: Daemon, *arguments: str) -> str:
    return str(daemon.run(["corosync-cmapctl", *arguments], check=True).stdout)


@pytest.fixture(scope="module")
def binary(tmp_path_factory: pytest.TempPathFactory) -> str:
    """A file with the value of the binary key."""
    path = tmp_path_factory.mktemp("binary") / "bytes"
    path.write_bytes(b"a\\b\n~")
    return str(path)


@pytest.fixture
def examples(shm_daemon: Daemon, binary: str) -> Iterator[Daemon]:
    """A daemon with a key of each type below `example.`."""
    for name, value in {**VALUES, "bin": binary}.items():
        theirs(shm_daemon, "-s", "--", f"example.{name}", name, value)
    yield shm_daemon
    theirs(shm_daemon, "-D", "example.")


@pytest.mark.parametrize("number", [math.inf, -math.inf, math.nan])
def test_non_finite_floats_are_json_strings(number: float) -> None:
    assert value_json(number) == str(number)


def test_set_command_matches_cmapctl(examples: Daemon, binary: str) -> None:
    shown = theirs(examples, "-b", "example.")
    theirs(examples, "-D", "example.")
    for name, value in {**VALUES, "bin": binary}.items():
        done = ours(examples, "set", f"example.{name}", name, value)
        assert done.returncode == 0, done.stderr
    assert theirs(examples, "-b", "example.") == shown


def test_largest_binary_value(examples: Daemon, tmp_path: Path) -> None:
    file = tmp_path / "value"
    file.write_bytes(b"x" * VALUE_MAXLEN)
    assert ours(examples, "set", "example.bin", "bin", str(file)).returncode == 0
    assert "x" * VALUE_MAXLEN in theirs(examples, "-b", "example.bin")


def test_endless_binary_value(tmp_path: Path, unused_address: str) -> None:
    """The pipe stays open, so the command must not wait for its end."""
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    with pipe.open("r+b", buffering=0) as writer:
        writer.write(bytes(VALUE_MAXLEN + 1))
        result = run_cli("cmap", "set", "a.key", "bin", str(pipe), "--address", unused_address)
    assert result.returncode == 1
    assert f"at most {VALUE_MAXLEN} bytes" in result.stderr


def test_get_and_list_commands_match_cmapctl(examples: Daemon) -> None:
    assert [*VALUES, "bin"] == [*TYPE_NAMES]
    shown = theirs(examples, "-b", "example.")
    assert len(shown.splitlines()) == len(TYPE_NAMES)
    assert ours(examples, "list", "--binary", "example.").stdout == shown
    assert ours(examples, "list", "example.").stdout == theirs(examples, "example.")
    keys = [f"example.{name}" for name in TYPE_NAMES]
    assert ours(examples, "get", "--binary", *keys).stdout == theirs(examples, "-b", "-g", *keys)
    # For a binary value, corosync-cmapctl -q prints more than the value.
    assert ours(examples, "get", "--quiet", *keys[:-1]).stdout == theirs(examples, "-q", "-g", *keys[:-1])


def test_json_listing_has_types_and_values(examples: Daemon) -> None:
    shape = json.loads(ours(examples, "list", "--json", "example.").stdout)
    found = {each["key"].removeprefix("example."): (each["type"], each["value"]) for each in shape["keys"]}
    assert found["u64"] == ("u64", 2**64 - 1)
    assert found["dbl"] == ("dbl", -2.25)
    assert found["str"] == ("str", "two words")
    assert found["bin"] == ("bin", b"a\\b\n~".hex())


def test_full_list_matches_cmapctl(shm_daemon: Daemon) -> None:
    shown = ours(shm_daemon, "list").stdout
    assert _keys(shown) == _keys(theirs(shm_daemon))
    fixed = [line for line in shown.splitlines() if line.startswith(("totem.", "nodelist.", "quorum."))]
    assert fixed
    assert set(fixed) <= set(theirs(shm_daemon).splitlines())


def test_stats_keys_match_cmapctl(shm_daemon: Daemon) -> None:
    prefixes = ("stats.srp.", "stats.knet.handle.", "stats.knet.node1.")
    # The keys of IPC connections come and go with the clients.
    assert _keys(ours(shm_daemon, "list", "--map", "stats", *prefixes).stdout) == _keys(
        theirs(shm_daemon, "-m", "stats", *prefixes)
    )


def _keys(text: str) -> list[str]:
    return [line.partition(" = ")[0] for line in text.splitlines() if not line.startswith("runtime.config")]


def test_deleted_key_is_reported_as_missing(examples: Daemon) -> None:
    done = ours(examples, "delete", "example.i8", "example.u8")
    assert (done.returncode, done.stdout) == (0, "Deleted: example.i8\nDeleted: example.u8\n")
    assert "example.i8" not in theirs(examples, "example.")
    for words in (["delete", "example.i8"], ["get", "example.i8"]):
        refused = ours(examples, *words)
        assert (refused.returncode, refused.stdout) == (1, "")
        assert "key 'example.i8' does not exist" in refused.stderr


def test_risky_change_requires_yes_option(shm_daemon: Daemon) -> None:
    """corosync acts on changes to this key immediately."""
    key = "runtime.votequorum.cancel_wait_for_all"
    refused = ours(shm_daemon, "set", key, "u8", "1")
    assert (refused.returncode, refused.stdout) == (1, "")
    assert f"changing {key} affects the running corosync; use --yes" in refused.stderr
    assert key not in theirs(shm_daemon)
    assert ours(shm_daemon, "set", "--yes", key, "u8", "1").stdout == f"{key} (u8) = 1\n"
    assert theirs(shm_daemon, "-g", key) == f"{key} (u8) = 1\n"
    refused = ours(shm_daemon, "delete", "--prefix", "runtime.votequorum.cancel")
    assert refused.returncode == 1
    assert ours(shm_daemon, "delete", "--yes", key).returncode == 0


@pytest.mark.parametrize(("answer", "code"), [("y", 0), ("n", 1)])
def test_risky_change_prompts_on_terminal(shm_daemon: Daemon, answer: str, code: int) -> None:
    """corosync acts on changes to this key immediately."""
    key = "logging.example"
    ours_end, terminal = pty.openpty()
    words = ("cmap", "set", key, "u8", "1")
    with start(*words, stdin=terminal, stdout=subprocess.PIPE, host=shm_daemon.host) as process:
        os.write(ours_end, f"{answer}\n".encode())
        assert process.wait(DEADLINE) == code
        assert process.stdout
        assert f"{key} affects the running corosync immediately. Set it to 1? [y/N]" in process.stdout.read()
    os.close(terminal)
    os.close(ours_end)
    assert (key in theirs(shm_daemon)) is (code == 0)
    ours(shm_daemon, "delete", "--yes", key)


@pytest.mark.extended
def test_prompt_stays_out_of_json(shm_daemon: Daemon) -> None:
    keyboard, terminal = pty.openpty()
    for change in ("set logging.example u8 1", "delete logging.example"):
        words = ("cmap", *change.split(), "--json")
        with start(*words, stdin=terminal, stdout=subprocess.PIPE, host=shm_daemon.host) as process:
            os.write(keyboard, b"y\n")
            assert process.wait(DEADLINE) == 0
            assert process.stdout
            assert json.load(process.stdout)
    os.close(terminal)
    os.close(keyboard)


@pytest.mark.sweep
@pytest.mark.parametrize("words", ["my.key str -xyz", "my.key str -hello", "my.key str -at5", "-key u8 1"])
def test_set_rejects_embedded_option(unused_address: str, words: str) -> None:
    result = run_cli("cmap", "set", "--address", unused_address, *words.split())
    assert result.returncode == 64
    assert "put -- before it" in result.stderr


@pytest.mark.extended
@pytest.mark.parametrize(
    ("words", "value"),
    [("str -- -xyz", "-xyz"), ("str -abc", "-abc"), ("str --a=b", "--a=b"), ("i8 -5 -y", -5)],
)
def test_set_keeps_leading_hyphen(examples: Daemon, words: str, value: object) -> None:
    result = ours(examples, "set", "--json", "example.new", *words.split())
    assert json.loads(result.stdout)["value"] == value


def test_setting_read_only_key_prints_error(shm_daemon: Daemon) -> None:
    refused = ours(shm_daemon, "set", "--yes", "nodelist.local_node_pos", "u32", "3")
    assert (refused.returncode, refused.stderr.count("\n")) == (1, 1)
    assert "read-only" in refused.stderr


@pytest.mark.parametrize(
    "words",
    [
        ["set", "a.key", "u8", "256"],
        ["set", "a.key", "u8", "-1"],
        ["set", "a.key", "i8", "many"],
        ["set", "a.key", "u128", "1"],
        ["set", "a.key", "bin", "/no/such/file"],
        ["get"],
        ["delete"],
        ["list", "--map", "icmap"],
    ],
)
def test_usage_errors_exit_64(words: list[str], unused_address: str) -> None:
    assert run_cli("cmap", *words, "--address", unused_address).returncode == 64


def test_bytes_are_escaped_like_cmapctl() -> None:
    assert value_text(b"\x00\\~\x7f") == r"\x00\\~\x7F"
    assert value_text(b"") == "*empty*"


def test_track_command_matches_cmapctl(shm_daemon: Daemon, tmp_path: Path) -> None:
    with (
        tracking(shm_daemon, tmp_path / "ours", [*COMMAND, "cmap", "track", "--prefix", "followed."]) as we,
        tracking(shm_daemon, tmp_path / "json", [*COMMAND, "cmap", "track", "--json", "followed.a"]) as one,
        tracking(shm_daemon, tmp_path / "theirs", ["corosync-cmapctl", "-T", "followed."]) as they,
    ):

        def change() -> bool:
            """Create, modify and delete a key. Return whether all three trackers have reported a deletion."""
            for words in (
                ["-s", "followed.a", "u8", "1"],
                ["-s", "followed.a", "u8", "2"],
                ["-d", "followed.a"],
            ):
                theirs(shm_daemon, *words)
            return all("delete" in path.read_text() for path in (we, one, they))

        def last() -> tuple[list[str], list[str], list[tuple[object, ...]]]:
            """The last three changes as shown by corosync-cmapctl, by us, and in our JSON."""
            lines = [line for line in they.read_text().splitlines() if ">" in line]
            shapes = [json.loads(line) for line in one.read_text().splitlines()]
            keys = "event", "value", "old"
            return (
                lines[-3:],
                we.read_text().splitlines()[-3:],
                [tuple(shape[key] for key in keys) for shape in shapes[-3:]],
            )

        lines = [
            "create> followed.a (u8) = 1",
            "modify> followed.a (u8) = 2",
            "delete> followed.a (u8) = 2",
        ]
        shapes = [("create", 1, None), ("modify", 2, 1), ("delete", 2, 2)]
        eventually(change)
        change()  # the first round may have started before every tracker was ready
        eventually(
            lambda: last() == (lines, lines, shapes),
            otherwise=lambda: f"the outputs are {(lines, lines, shapes)}; got {last()}",
        )


@contextlib.contextmanager
def tracking(daemon: Daemon, output: Path, argv: list[str]) -> Iterator[Path]:
    with (
        output.open("w") as file,
        subprocess.Popen(
            daemon.host.command(["stdbuf", "-oL", *argv]),
            stdin=subprocess.PIPE,
            stdout=file,
            stderr=subprocess.DEVNULL,
            env=ENVIRONMENT,
        ) as process,
    ):
        try:
            yield output
            process.send_signal(signal.SIGTERM)
            process.wait(DEADLINE)
        finally:
            process.kill()


def test_help_lists_every_type() -> None:
    text = run_cli("cmap", "set", "--help").stdout
    assert [name for name in TYPE_NAMES if not re.search(rf"\b{name}\b", text)] == []
