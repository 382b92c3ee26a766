"""The fields of /proc/PID/stat agree with what the kernel reports elsewhere."""

import os
import subprocess
from pathlib import Path

from votequorum_ipc._util.proc_stat import ProcessStat, read_stat


def test_own_process():
    stat = read_stat(os.getpid())
    assert (stat.parent, stat.group) == (os.getppid(), os.getpgrp())


def test_zombie_with_misleading_name(tmp_path: Path):
    program = tmp_path / "a) R 1 (b"
    program.symlink_to("/bin/sh")
    with subprocess.Popen([program, "-c", ":"], start_new_session=True) as child:
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        assert read_stat(child.pid) == ProcessStat(
            state="Z", parent=os.getpid(), group=child.pid, foreground_group=-1, threads=1
        )


def test_missing_process():
    assert read_stat(0) is None
