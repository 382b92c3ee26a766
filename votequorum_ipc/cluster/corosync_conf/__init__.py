"""A corosync.conf parser that accepts and rejects the same files as corosync.

```python
conf = parse_corosync_conf(Path("/etc/corosync/corosync.conf").read_bytes())
conf.cluster  # a ClusterConfig
conf.warnings  # likely mistakes
```

The parser performs the same steps as corosync, in the same order, so that it reports the same error. Each
step has its own module:

1. The `lines` module splits the file into sections and settings.
2. The `keys` module converts the settings to cmap keys.
3. The `reading`, `totem` and `cluster.rules` modules validate the keys.
4. The `remarks` module looks for settings that corosync accepts but that are probably mistakes.
"""

from .reading import AS_SIMULATED, CorosyncConf, parse_corosync_conf, running_conf

__all__ = ["AS_SIMULATED", "CorosyncConf", "parse_corosync_conf", "running_conf"]
