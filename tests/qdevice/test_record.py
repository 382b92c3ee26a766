"""Tests reading and writing the file that holds a device's last ballot, including invalid files."""

from __future__ import annotations

import json
import os
import socket
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from votequorum_ipc import Busy, RingId
from votequorum_ipc.qdevice import Ballot
from votequorum_ipc.qdevice.record import open_recorder, read_record, runtime_directory

BALLOT = Ballot(True, "because", RingId(1, 2**63), time=12.5)


def test_last_vote_is_readable_while_device_runs(tmp_path: Path) -> None:
    with open_recorder(tmp_path / "new", "device", None) as record_ballot:
        assert read_record(tmp_path / "new", "device", None) is None
        record_ballot(Ballot(False, "not yet"))
        record_ballot(BALLOT)
        assert read_record(tmp_path / "new", "device", None) == BALLOT
        assert read_record(tmp_path / "new", "device", "@other") is None
        assert read_record(tmp_path / "new", "other", None) is None
    assert read_record(tmp_path / "new", "device", None) is None


RELEASED = (
    '{"name": "device", "pid": 7, "vote": true, "reason": "because", "ring_id": [1, 9223372036854775808], '
    '"time": 12.5}'
)


def test_saved_vote_file_format_is_stable(tmp_path: Path) -> None:
    """The file format must stay compatible with earlier releases, in both directions."""
    with open_recorder(tmp_path, "device", None) as record_ballot:
        record_ballot(replace(BALLOT, pid=7))
        [file] = tmp_path.glob("*.json")
        assert json.loads(file.read_text()) == json.loads(RELEASED)
        file.write_text(RELEASED)
        assert read_record(tmp_path, "device", None) == replace(BALLOT, pid=7)


def test_vote_file_of_dead_process_is_ignored(tmp_path: Path) -> None:
    pid = os.fork()
    if pid == 0:
        with open_recorder(tmp_path, "device", None) as record_ballot:
            record_ballot(BALLOT)
            os._exit(0)
    os.waitpid(pid, 0)
    assert len(list(tmp_path.glob("*.json"))) == 1
    assert read_record(tmp_path, "device", None) is None
    with open_recorder(tmp_path, "device", None):
        pass


def test_duplicate_device_name_raises_busy(tmp_path: Path) -> None:
    with open_recorder(tmp_path, "device", None):
        with pytest.raises(Busy), open_recorder(tmp_path, "device", None):
            pass
        with open_recorder(tmp_path, "device", "@other"), open_recorder(tmp_path, "other", None):
            pass


def test_status_reader_does_not_block_device_startup(tmp_path: Path) -> None:
    """We try to start a device at every step of `read_record`."""
    refusals: list[Busy] = []
    starts = 0

    def start(*_: object) -> None:
        nonlocal starts
        sys.setprofile(None)
        try:
            with open_recorder(tmp_path, "device", None):
                starts += 1
        except Busy as error:
            refusals.append(error)
        sys.setprofile(start)

    with open_recorder(tmp_path, "device", None):
        pass
    sys.setprofile(start)
    try:
        read_record(tmp_path, "device", None)
    finally:
        sys.setprofile(None)
    assert starts > 10
    assert refusals == []


@pytest.mark.parametrize("name", ["../../etc/x", "ä/ö", "x" * 254, "\udcff", " "])
def test_device_name_cannot_cause_path_traversal(tmp_path: Path, name: str) -> None:
    with open_recorder(tmp_path, name, None) as record_ballot:
        record_ballot(BALLOT)
        assert read_record(tmp_path, name, None) == BALLOT
        assert {path.parent for path in tmp_path.rglob("*")} == {tmp_path}


def test_saving_vote_to_deleted_dir_does_not_raise(tmp_path: Path) -> None:
    with open_recorder(tmp_path / "lost", "device", None) as record_ballot:
        for path in (tmp_path / "lost").iterdir():
            path.unlink()
        (tmp_path / "lost").rmdir()
        record_ballot(BALLOT)
        assert read_record(tmp_path / "lost", "device", None) is None


def test_full_disk_leaves_saved_vote_intact(tmp_path: Path) -> None:
    with open_recorder(tmp_path, "device", None) as record_ballot:
        record_ballot(BALLOT)
        [lock] = tmp_path.glob("*.lock")
        lock.with_suffix(".new").symlink_to("/dev/full")
        record_ballot(Ballot(None, "not recorded"))
        assert read_record(tmp_path, "device", None) == BALLOT


json_values: Any = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
)
keys = st.sampled_from(["name", "pid", "vote", "reason", "ring_id", "time"])
records = st.dictionaries(keys, json_values).map(json.dumps)


@pytest.mark.extended
@given(text=st.binary() | (records | json_values.map(json.dumps)).map(str.encode))
@settings(max_examples=20, suppress_health_check=[HealthCheck.function_scoped_fixture])
def test_corrupt_vote_file_is_read_without_error(tmp_path: Path, text: bytes) -> None:
    with open_recorder(tmp_path, "device", None) as record_ballot:
        record_ballot(BALLOT)
        [file] = tmp_path.glob("*.json")
        file.write_bytes(text)
        record = read_record(tmp_path, "device", None)
        assert record is None or isinstance(record.reason, str)


@pytest.mark.parametrize(("field", "value"), [("ring_id", "[Infinity, 1]"), ("time", "1" + 400 * "0")])
def test_state_file_with_out_of_range_value_is_ignored(tmp_path: Path, field: str, value: str) -> None:
    with open_recorder(tmp_path, "device", None) as record_ballot:
        record_ballot(BALLOT)
        [file] = tmp_path.glob("*.json")
        text = json.dumps(json.loads(file.read_text()) | {field: "?"})
        file.write_text(text.replace('"?"', value))
        assert read_record(tmp_path, "device", None) is None


def test_runtime_directory_depends_on_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("RUNTIME_DIRECTORY", "XDG_RUNTIME_DIR"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    assert runtime_directory() == Path("/run/votequorum-ipc")
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert runtime_directory() is None
    monkeypatch.setenv("XDG_RUNTIME_DIR", "/run/user/1000")
    assert runtime_directory() == Path("/run/user/1000/votequorum-ipc")
    monkeypatch.setenv("RUNTIME_DIRECTORY", "/run/a:/run/b")
    assert runtime_directory() == Path("/run/a")


def test_state_file_works_if_python_lacks_ofd_locks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("F_OFD_GETLK", "F_OFD_SETLK"):
        monkeypatch.delattr(f"fcntl.{name}", raising=False)
    with open_recorder(tmp_path, "device", None) as record_ballot:
        record_ballot(BALLOT)
        assert read_record(tmp_path, "device", None) == BALLOT


@pytest.mark.parametrize(
    "changed",
    [{"vote": "yes"}, {"pid": "7"}, {"reason": 7}, {"reason": "x" * 65536}],
    ids=["vote", "pid", "reason", "size"],
)
def test_invalid_record_is_ignored(tmp_path, changed):
    with open_recorder(tmp_path, "device", None) as record_ballot:
        record_ballot(BALLOT)
        [file] = tmp_path.glob("*.json")
        file.write_text(json.dumps(json.loads(RELEASED) | changed))
        assert read_record(tmp_path, "device", None) is None


def test_long_reason_is_truncated(tmp_path):
    with open_recorder(tmp_path, "device", None) as record_ballot:
        record_ballot(Ballot(True, "x" * 100_000))
        assert read_record(tmp_path, "device", None).reason == "x" * 4096


def test_successor_inherits_no_ballot(tmp_path):
    with open_recorder(tmp_path, "device", None) as record_ballot:
        record_ballot(BALLOT)
    with open_recorder(tmp_path, "device", None):
        assert read_record(tmp_path, "device", None) is None


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_forked_child_does_not_keep_lock(tmp_path: Path) -> None:
    parent_end, child_end = socket.socketpair()
    with parent_end, child_end:
        with open_recorder(tmp_path, "device", None):
            pid = os.fork()
            if pid == 0:
                child_end.send(b"started")
                child_end.recv(1)
                os._exit(0)
            parent_end.recv(7)
        try:
            with open_recorder(tmp_path, "device", None):
                pass
        finally:
            parent_end.send(b".")
            os.waitpid(pid, 0)
