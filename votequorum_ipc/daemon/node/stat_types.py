"""The names and types of corosync's statistics, one table per group.

Source: exec/stats.c of corosync 3.1.7.
"""

from __future__ import annotations

from typing import Final

from ...types import ValueType

PG: Final = {
    "msg_queue_avail": ValueType.UINT32,
    "msg_reserved": ValueType.UINT32,
}
"""The statistics under `stats.pg.`."""

SRP: Final = {
    "orf_token_tx": ValueType.UINT64,
    "orf_token_rx": ValueType.UINT64,
    "memb_merge_detect_tx": ValueType.UINT64,
    "memb_merge_detect_rx": ValueType.UINT64,
    "memb_join_tx": ValueType.UINT64,
    "memb_join_rx": ValueType.UINT64,
    "mcast_tx": ValueType.UINT64,
    "mcast_retx": ValueType.UINT64,
    "mcast_rx": ValueType.UINT64,
    "memb_commit_token_tx": ValueType.UINT64,
    "memb_commit_token_rx": ValueType.UINT64,
    "token_hold_cancel_tx": ValueType.UINT64,
    "token_hold_cancel_rx": ValueType.UINT64,
    "operational_entered": ValueType.UINT64,
    "operational_token_lost": ValueType.UINT64,
    "gather_entered": ValueType.UINT64,
    "gather_token_lost": ValueType.UINT64,
    "commit_entered": ValueType.UINT64,
    "commit_token_lost": ValueType.UINT64,
    "recovery_entered": ValueType.UINT64,
    "recovery_token_lost": ValueType.UINT64,
    "consensus_timeouts": ValueType.UINT64,
    "rx_msg_dropped": ValueType.UINT64,
    "time_since_token_last_received": ValueType.UINT64,
    "continuous_gather": ValueType.UINT32,
    "continuous_sendmsg_failures": ValueType.UINT32,
    "mtt_rx_token": ValueType.UINT32,
    "avg_token_workload": ValueType.UINT32,
    "avg_backlog_calc": ValueType.UINT32,
    "firewall_enabled_or_nic_failure": ValueType.UINT8,
}
"""The statistics under `stats.srp.`."""

KNET: Final = {
    "enabled": ValueType.UINT8,
    "connected": ValueType.UINT8,
    "tx_data_packets": ValueType.UINT64,
    "tx_data_bytes": ValueType.UINT64,
    "rx_data_packets": ValueType.UINT64,
    "rx_data_bytes": ValueType.UINT64,
    "tx_ping_packets": ValueType.UINT64,
    "tx_ping_bytes": ValueType.UINT64,
    "rx_ping_packets": ValueType.UINT64,
    "rx_ping_bytes": ValueType.UINT64,
    "tx_pong_packets": ValueType.UINT64,
    "tx_pong_bytes": ValueType.UINT64,
    "rx_pong_packets": ValueType.UINT64,
    "rx_pong_bytes": ValueType.UINT64,
    "tx_pmtu_packets": ValueType.UINT64,
    "tx_pmtu_bytes": ValueType.UINT64,
    "rx_pmtu_packets": ValueType.UINT64,
    "rx_pmtu_bytes": ValueType.UINT64,
    "tx_total_packets": ValueType.UINT64,
    "tx_total_bytes": ValueType.UINT64,
    "rx_total_packets": ValueType.UINT64,
    "rx_total_bytes": ValueType.UINT64,
    "tx_total_errors": ValueType.UINT64,
    "rx_total_retries": ValueType.UINT64,
    "mtu": ValueType.UINT32,
    "tx_pmtu_errors": ValueType.UINT32,
    "tx_pmtu_retries": ValueType.UINT32,
    "tx_ping_errors": ValueType.UINT32,
    "tx_ping_retries": ValueType.UINT32,
    "tx_pong_errors": ValueType.UINT32,
    "tx_pong_retries": ValueType.UINT32,
    "tx_data_errors": ValueType.UINT32,
    "tx_data_retries": ValueType.UINT32,
    "latency_min": ValueType.UINT32,
    "latency_max": ValueType.UINT32,
    "latency_ave": ValueType.UINT32,
    "latency_samples": ValueType.UINT32,
    "down_count": ValueType.UINT32,
    "up_count": ValueType.UINT32,
}
"""The statistics under `stats.knet.nodeN.linkM.`."""

KNET_HANDLE: Final = {
    "tx_uncompressed_packets": ValueType.UINT64,
    "tx_compressed_packets": ValueType.UINT64,
    "tx_compressed_original_bytes": ValueType.UINT64,
    "tx_compressed_size_bytes": ValueType.UINT64,
    "tx_compress_time_min": ValueType.UINT64,
    "tx_compress_time_max": ValueType.UINT64,
    "tx_compress_time_ave": ValueType.UINT64,
    "rx_compressed_packets": ValueType.UINT64,
    "rx_compressed_original_bytes": ValueType.UINT64,
    "rx_compressed_size_bytes": ValueType.UINT64,
    "rx_compress_time_min": ValueType.UINT64,
    "rx_compress_time_max": ValueType.UINT64,
    "rx_compress_time_ave": ValueType.UINT64,
    "tx_crypt_time_min": ValueType.UINT64,
    "tx_crypt_time_max": ValueType.UINT64,
    "tx_crypt_time_ave": ValueType.UINT64,
    "tx_crypt_byte_overhead": ValueType.UINT64,
    "tx_crypt_packets": ValueType.UINT64,
    "rx_crypt_time_min": ValueType.UINT64,
    "rx_crypt_time_max": ValueType.UINT64,
    "rx_crypt_time_ave": ValueType.UINT64,
    "rx_crypt_packets": ValueType.UINT64,
}
"""The statistics under `stats.knet.handle.`."""

IPCS: Final = {
    "queueing": ValueType.INT32,
    "queued": ValueType.UINT32,
    "sent": ValueType.UINT32,
    "flow_control": ValueType.UINT32,
    "invalid_request": ValueType.UINT64,
    "overload": ValueType.UINT64,
    "requests": ValueType.UINT64,
    "responses": ValueType.UINT64,
    "dispatched": ValueType.UINT64,
    "send_retries": ValueType.UINT64,
    "recv_retries": ValueType.UINT64,
    "flow_control_count": ValueType.UINT64,
    "procname": ValueType.STRING,
}
"""The statistics under `stats.ipcs.serviceN.PID.POINTER.`."""

IPCS_GLOBAL: Final = {
    "active": ValueType.UINT64,
    "closed": ValueType.UINT64,
}
"""The statistics under `stats.ipcs.global.`."""

SCHEDMISS: Final = {
    "timestamp": ValueType.UINT64,
    "delay": ValueType.FLOAT,
}
"""The statistics under `stats.schedmiss.N.`."""
