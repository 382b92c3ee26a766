"""Replays a scenario in `corosync-vqsim`.

- `script` translates the scenario into commands.
- `process` runs them.
"""
