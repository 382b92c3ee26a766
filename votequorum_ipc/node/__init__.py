"""A high-level view of one node (quorum, links and statistics), built on the service clients.

- `follow` reads a consistent status from one daemon, using the notifications that `announced` collects.
- `watch` does the same across daemon restarts. It relies on `services` to reconnect, and on `sharing` to let
  concurrent callers share a query.
- `overview` adds links and statistics.
- `explain`, `notices`, `json_values` and `serialize` format the results as text and as JSON.
"""
