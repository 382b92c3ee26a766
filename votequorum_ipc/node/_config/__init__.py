"""What a node's cmap keys say about its configuration.

- `nodelist_reader` reads the keys of the node list, and `nodelist` parses them.
- `configured_votes` compares a partition's votes with those of all nodes.
- `failover_times` derives deadlines from totem's timeouts.
- `qnetd_vote` predicts whether corosync-qnetd will keep voting.
"""
