"""Plans the change from one corosync.conf to another, for `check --from`."""
