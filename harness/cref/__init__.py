"""ctypes bindings for corosync's C client libraries, which we use as a reference for our own library.

Calls don't raise exceptions. Each one returns the `cs_error_t` as a number, followed by any results as plain
values. A thread must be in the daemon's network namespace to open a handle, but after that any thread can use
the handle. Calls block with the GIL released, so under trio, use `await in_thread(handle.getinfo, 0)`.
"""

from .cmap import CMap
from .cpg import CCpg
from .library import CS_OK, in_thread
from .quorum import CQuorum
from .votequorum import CVotequorum

__all__ = ["CS_OK", "CCpg", "CMap", "CQuorum", "CVotequorum", "in_thread"]
