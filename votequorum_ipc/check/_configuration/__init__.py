"""What a configuration means.

- `settings` computes a file's effective settings, and `consistency` compares those of several nodes.
- `qdevice_keys` interprets the settings of corosync-qdevice.
- `quorum_calculator` computes which nodes are quorate after one change to a healthy cluster.
- `descriptions` words the rules and lists of nodes.
"""
