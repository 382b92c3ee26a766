"""A command that forks a chain of processes, some of which hide from /proc. Run it as a script.

Each argument describes one process, which is the parent of the next, as a comma-separated list of traits:

    hidden      It is not dumpable, so `hidepid` hides it.
    group       It starts a process group.
    session     It starts a session.
    exits       It exits after it has forked, so that the next process is an orphan.
    stubborn    It keeps running after SIGTERM.

The last process creates the file "ready". For each SIGTERM, a process prints its position in the chain.
"""

import ctypes
import os
import signal
import sys
import time
from pathlib import Path

PR_SET_DUMPABLE = 4


def main() -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    chain = [argument.split(",") for argument in sys.argv[1:]]
    for position, traits in enumerate(chain):
        ctypes.CDLL(None).prctl(PR_SET_DUMPABLE, ctypes.c_ulong("hidden" not in traits))
        if "group" in traits:
            os.setpgid(0, 0)
        if "session" in traits:
            os.setsid()
        if position == len(chain) - 1:
            Path("ready").touch()
            break
        parent = os.getpid()
        if os.fork():
            break
        while "exits" in traits and os.getppid() == parent:
            time.sleep(0.001)

    while "exits" not in traits:
        signal.sigwait([signal.SIGTERM])
        os.write(1, b"%d\n" % position)
        if "stubborn" not in traits:
            break


if __name__ == "__main__":
    main()
