"""A high-level view of one node (quorum, links and statistics), built on the service clients.

- `follow` reads a consistent status from one daemon, with the help of the notifications collected by the
  `announced` module.
- `watch` does the same across daemon restarts. It relies on `services` to reconnect, and on `sharing` to let
  concurrent callers share a query.
- `overview` adds links and statistics.
- `explain`, `notices`, `json_values` and `serialize` format the results as text and as JSON.
"""
