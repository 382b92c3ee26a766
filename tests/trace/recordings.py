"""A stored recording, and a helper for comparing recordings."""

from pathlib import Path

VERSION_1 = Path(__file__).with_name("version-1.pcap")
"""A trace of `corosync-quorumtool -e 1` in format version 1, written by version 0.1.0 (commit 98f369c0)."""


FIELDS = ("request", "answer", "data", "text")


def summary(records):
    """The records as values that can be compared."""
    return [
        (
            type(each),
            each.at,
            each.client.program,
            each.client.service,
            *(getattr(each, n, None) for n in FIELDS),
        )
        for each in records
    ]
