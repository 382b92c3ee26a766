"""Constants for the tests of watchers."""

from votequorum_ipc import QuorumState

QUORATE = QuorumState.QUORATE
NOT_QUORATE = QuorumState.NOT_QUORATE
UNKNOWN = QuorumState.UNKNOWN

TOKEN_AGE = "stats.srp.time_since_token_last_received"
TOKEN_COUNT = "stats.srp.orf_token_rx"
RING_COUNT = "stats.srp.operational_entered"
RECOVERY_COUNT = "stats.srp.recovery_entered"
