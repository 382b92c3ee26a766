"""Reproducers for bugs observed in corosync 3.1.7 with libqb 2.0.6. See ../README.md."""
