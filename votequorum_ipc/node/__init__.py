"""A high-level view of one node (quorum, links and statistics), built on the service clients.

- `follow` reads a consistent status from one daemon, using the notifications that `announced` collects. It
  asks `ring_check` whether the daemon's ring can be trusted, which uses `pauses` and `token_probe`.
- `poller` does the same across daemon restarts. It relies on `services` to reconnect, and on `liveness` for
  its deadlines.
- `watch` turns the results into views. It relies on `sharing` to let concurrent callers share a query,
  and on `handover` to decide which view the iterating task gets.
- `overview` adds links and statistics.
- `pending` lets a timeout report that a quorum decision was pending.
- `explain`, `notices`, `json_values` and `serialize` format the results as text and as JSON.
"""
