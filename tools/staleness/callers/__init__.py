"""Checks on a real cluster that no way of calling reports quorum for longer than documented.

  python -m tools.staleness.callers --trials 10 --healthy-minutes 5

All callers run concurrently on one node of a three-node cluster with corosync's default timeouts. For each
fault, the tool prints how long each caller kept reporting quorum. It exits with status 1 if a caller
exceeded its bound, or reported anything but quorum while the cluster was healthy.

On a busy machine, the frozen watcher can be stopped between getting a view and printing it. It then reports
that view once when it resumes, which no library can prevent.

programs  the callers
trials    the faults, the bounds and the measurement
"""
