"""Run a command or an async function only while the node is quorate, or on one node at a time.

Throughout this package, "the work" means that command or function. The `command` module runs commands, and
the `coroutine` module runs async functions.

The `runner` module contains the main loop, which asks a `Permit` when to start and stop the work. There are
two kinds of permit: `permit.QuorumPermit` tracks this node's quorum, and `lock.LockPermit` holds a
cluster-wide lock. The `rules` module implements the locking protocol without I/O.
"""
