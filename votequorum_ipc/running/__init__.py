"""Run a command or an async function only while the node is quorate, or on one node at a time.

`runner` contains the main loop, which starts and stops the work as a `Permit` dictates. There are two kinds
of permit: `permit.QuorumPermit` tracks this node's quorum, and `lock.LockPermit` holds a cluster-wide lock.
`rules` implements the locking protocol without I/O. There are also two kinds of work: `command` and
`coroutine`.
"""
