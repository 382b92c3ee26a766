"""How the tracer describes a client process."""

import pytest

from votequorum_ipc._util.proc_stat import ProcessStat
from votequorum_ipc.trace.messages import Program
from votequorum_ipc.trace.programs import program


@pytest.fixture
def proc(monkeypatch):
    """The files of a fake /proc, by pid and name. Each process is a child of the one before it."""
    files = {}
    stats = {}
    for pid, name in enumerate(["init", "sshd", "bash", "a) b", "sudo", "corosync-quorum"], 1):
        files[pid, "comm"] = f"{name}\n"
        stats[pid] = ProcessStat("S", parent=pid - 1, group=pid, foreground_group=-1, threads=1)
        files[pid, "loginuid"] = str(2**32 - 1)
    monkeypatch.setattr("votequorum_ipc.trace.programs._read_proc", lambda *key: files.get(key, ""))
    monkeypatch.setattr("votequorum_ipc.trace.programs.read_stat", stats.get)
    return files


@pytest.mark.parametrize(
    ("executable", "name"),
    [("/sbin/corosync-quorumtool", "corosync-quorumtool"), ("/bin/python3", "corosync-quorum")],
)
def test_truncated_name_is_completed(proc, executable, name):
    proc[6, "cmdline"] = f"{executable}\0-s\0"
    assert program(6).name == name


@pytest.mark.parametrize(
    ("pid", "origin"),
    [(2, "login root"), (4, "bash < sshd, login root"), (6, "sudo < a) b < bash, login root")],
)
def test_origin_names_parents_and_user(proc, pid, origin):
    proc[pid, "loginuid"] = "0"
    assert program(pid).origin == origin


def test_exited_process_is_unknown(proc):
    assert program(7) == Program(7, "?")
