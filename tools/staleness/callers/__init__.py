"""Checks on a real cluster that no way of calling reports quorum for longer than documented.

  python -m tools.staleness.callers --trials 10 --healthy-minutes 5

All callers run concurrently on one node of a three-node cluster with corosync's default timeouts. For each
fault, the tool prints how long each caller went on reporting quorum. It exits with status 1 if a caller
exceeded its bound, or reported anything but quorum while the cluster was healthy.

programs  the callers
trials    the faults, the bounds and the measurement
"""
