"""Rings work on kernels with larger pages. To run on any machine, we patch `mmap.PAGESIZE`."""

from __future__ import annotations

import subprocess
import sys
import tempfile

import pytest

PROGRAM = """
import mmap, os, sys

mmap.PAGESIZE = int(sys.argv[1])
from votequorum_ipc import MessageError
from votequorum_ipc.ring.buffer import Ring

stem = sys.argv[2]
writer = Ring.create(stem, 8192)
reader = Ring.open(stem, 8192, trusted=True)
print("size", os.path.getsize(f"{stem}-data"))

for _ in range(20):  # enough to wrap around
    message = os.urandom(8191)
    assert writer.write(message)
    assert reader.read() == message

for part, length in [("header", 8248), ("header", 8192), ("data", 100)]:
    path = f"{stem}-{part}"
    size = os.path.getsize(path)
    os.truncate(path, length)
    try:
        writer.check_length()
        print(part, length, "accepted")
    except MessageError:
        print(part, length, "rejected")
    os.truncate(path, size)
"""


@pytest.mark.parametrize("page_size", [16 << 10, 64 << 10])
def test_ring_with_large_pages(page_size: int) -> None:
    """Each file fits into one page. libqb's client truncates the header to 8248 bytes, which is harmless.

    The test needs a new process, because the package reads the page size when it is imported.
    """
    with tempfile.TemporaryDirectory(prefix="qb-test-", dir="/dev/shm") as directory:
        argv = [sys.executable, "-c", PROGRAM, str(page_size), f"{directory}/ring"]
        done = subprocess.run(argv, stdout=subprocess.PIPE, text=True, check=True)
    assert done.stdout.splitlines() == [
        f"size {page_size}",
        "header 8248 accepted",
        "header 8192 rejected",
        "data 100 rejected",
    ]
