"""Remove the functions that some builds of Python lack. Put this directory on PYTHONPATH to activate it.

CPython omits a function if the C library or the kernel headers at build time do not have it. conda-forge's
builds, for example, have neither `os.pidfd_open` nor `os.memfd_create`.
"""

import os
import signal

OPTIONAL = {
    os: [
        "P_PIDFD",
        "copy_file_range",
        "eventfd",
        "eventfd_read",
        "eventfd_write",
        "getrandom",
        "memfd_create",
        "pidfd_open",
        "setns",
        "timerfd_create",
        "unshare",
    ],
    signal: ["pidfd_send_signal"],
}

for module, names in OPTIONAL.items():
    for name in names:
        if hasattr(module, name):
            delattr(module, name)
os.__all__ = [name for name in os.__all__ if hasattr(os, name)]
