"""A corosync.conf parser that accepts and rejects the same files as corosync.

```python
conf = parse_corosync_conf(Path("/etc/corosync/corosync.conf").read_bytes())
conf.cluster  # a ClusterConfig
conf.warnings  # likely mistakes
```

The parser performs the same steps as corosync, in the same order, so that it reports the same error. `lines`
splits the file into sections and settings, and `keys` converts those to cmap keys. `reading`, `totem` and
`cluster.rules` then validate the keys. `remarks` finds settings that corosync accepts but that are probably
mistakes.
"""

from .reading import AS_SIMULATED, CorosyncConf, parse_corosync_conf, running_conf

__all__ = ["AS_SIMULATED", "CorosyncConf", "parse_corosync_conf", "running_conf"]
