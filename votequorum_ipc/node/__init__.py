"""A high-level view of one node (quorum, links and statistics), built on the service clients.

- `follow` reads a consistent status from one daemon, using the notifications that `announced` collects. It
  asks `pauses` whether the daemon's ring can be trusted.
- `watch` does the same across daemon restarts. It relies on `services` to reconnect, on `liveness` for its
  deadlines, and on `sharing` to let concurrent callers share a query.
- `overview` adds links and statistics.
- `explain`, `notices`, `json_values` and `serialize` format the results as text and as JSON.
"""
