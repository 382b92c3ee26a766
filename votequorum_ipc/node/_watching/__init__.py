"""The parts of `watch`, which tracks quorum across daemon restarts.

- `poller` connects and runs the queries, within the deadlines that `liveness` sets.
- `timeouts` adapts the program's timeouts to corosync's, and `absence` detects long hangs and suspends.
- `shared_query` lets concurrent callers share one query.
- `next_view` decides which view the iterating task gets, and `calling_task` identifies that task.

| owner | time | what it bounds |
|---|---|---|
| `Timeouts` | `response` | corosync's silence in a query, and the retries of a rejected or unusable one |
| | `decision` | the wait for a pending quorum decision, or for a request that may be deferred |
| | `poll_interval` | the delay between two queries of a loop |
| | `max_age` | a result's age when its query ends, as does the token timeout |
| | `recent_age` | a result's age when it is reused |
| `Liveness` | start of the query or its retries | the deadlines for `response` and `decision`, across calls |
| | `next_query` | the wait for a notification, or the delay before reconnecting |
| | `_confirmed_at` | the reuse of the last result, which ends `recent_age` later |
| | grace period | how long a query delays a cancellation |
| `Absence` | length of a hang or suspend | trust in the ring, which ends at the token timeout |
| `Poller` | `queried_at` | how long a view or a timed-out handshake counts as recent |
| `QuorumWatcher` | `_published_at`, `_left_at` | the age of an alarm that an earlier call has left |

The last two rows use `boottime`, which includes suspends. The other instants are `steady_time` values.
"""
