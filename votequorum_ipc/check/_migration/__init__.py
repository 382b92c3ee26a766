"""Plans the change from one corosync.conf to another, for `check --from`.

- `planner` decides the order of the steps, and returns the result that `plan` defines. Start there.
- `step_text` and `warning_text` have the wording.
- `running_cluster` models the effect of each step, with `stored_votes`, `timers` and `vote_changes`.
- `transition` compares the two files, with `machines` and `link_changes`.
- `causes` tells the new file's problems from those that the old file already had.
"""
