"""The parts of `follow`, which reads a consistent status from one daemon.

- `subscriptions` opens and closes the connections that receive the daemon's events.
- `notifications` turns the daemon's events into a status and a list of changes.
- `consistency` has checks for whether the responses to a query describe one instant.
- `ring_check` decides whether the daemon's ring can be trusted, with `token_age`, `pauses` and `token_probe`.
- `overdue_timers` makes sure that the statistics for that decision are up to date after a pause.
- `results` defines the results of one attempt to read the status.
- `pending_decision` lets a timeout report that a quorum decision was pending.
"""
