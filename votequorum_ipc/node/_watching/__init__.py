"""The parts of `watch`, which tracks quorum across daemon restarts.

- `poller` connects and runs the queries, within the deadlines that `liveness` sets.
- `timeouts` adapts the program's timeouts to corosync's, and `absence` detects long hangs and suspends.
- `shared_query` lets concurrent callers share one query.
- `next_view` decides which view the iterating task gets, and `calling_task` identifies that task.
"""
