"""The Prometheus exporter behind `votequorum-ipc exporter`. Requires the `exporter` extra.

`metrics` defines the metrics and extracts their samples from an `Overview`. `collector` passes the samples to
`prometheus_client`, and `serving` publishes them over HTTP or in a file. Metrics that also exist in
ha_cluster_exporter have the same names and labels, so queries on its corosync metrics work.
"""
