"""A high-level view of one node (quorum, links and statistics), built on the service clients.

- `follow` reads a consistent status from one daemon. Its parts are in `_following/`.
- `watch` does the same across daemon restarts, and creates the views. Its parts are in `_watching/`.
- `overview` adds the links and statistics that `links` reads.
- `margin` computes how many more failures a partition can tolerate.
- `explain`, `serialize` and `_formatting/` present the results as text and as JSON.
- `services` keeps connections open, and `_config/` interprets cmap's keys. `qdevice` and `running` use
  them too.
"""
