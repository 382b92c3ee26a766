"""Starts many copies of a Python program, and pays for its imports only once.

The program calls `fork_on_request` after its imports. Each `ForkedProcess` continues from there.
"""

import contextlib
import os
import signal
import socket
import subprocess
import sys

from harness.host import ROOT, Process


@contextlib.contextmanager
def fork_server(source):
    """Run a program, and yield the socket for its requests. The program exits when that is closed."""
    ours, theirs = socket.socketpair()
    with theirs:
        process = subprocess.Popen([sys.executable, "-c", source], cwd=ROOT, stdin=theirs, stdout=theirs)
    with process, ours:
        yield ours


class ForkedProcess(Process):
    """A child of a fork server, with pipes for its standard input and output."""

    def __init__(self, server):
        their_stdin, stdin = os.pipe()
        stdout, their_stdout = os.pipe()
        socket.send_fds(server, [b"."], [their_stdin, their_stdout])
        os.close(their_stdin)
        os.close(their_stdout)
        self.stdin = os.fdopen(stdin, "w")
        self.stdout = os.fdopen(stdout)
        super().__init__(pid=int(self.stdout.readline()))

    def __enter__(self):
        return self

    def __exit__(self, *exc_info):
        with self.stdin, self.stdout:
            self.kill()

    def kill(self):
        self.signal(signal.SIGKILL)
        self.wait()


def fork_on_request():
    """Fork for each request on standard input. This returns only in the children."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # Have the kernel reap the children.
    with socket.socket(fileno=os.dup(0)) as requests:
        while True:
            request, streams, _, _ = socket.recv_fds(requests, bufsize=1, maxfds=2)
            if not request:
                sys.exit()
            if os.fork() == 0:
                break
            for stream in streams:
                os.close(stream)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    print(os.getpid(), flush=True)
