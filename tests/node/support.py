"""Constants for the tests of watchers."""

from votequorum_ipc import QuorumState

QUORATE = QuorumState.QUORATE
NOT_QUORATE = QuorumState.NOT_QUORATE
UNKNOWN = QuorumState.UNKNOWN

TOKEN_AGE = "stats.srp.time_since_token_last_received"
