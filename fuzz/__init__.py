"""A fuzzer for this library and for corosync. Run `python -m fuzz` in a source checkout; see README.md.

- `target` defines what a target is, and `targets/` contains the built-in targets.
- `sessions` describes the optional hooks of a target's session.
- `runner` runs a target as a series of `rounds`, and returns a `report`.
- `checker` runs each case, and `outcomes` decides whether it has failed.
- `failures` stores and replays the failing cases, which `case_code` converts to Python code.
- `findings/` describes the bugs found in corosync, and contains scripts that reproduce them.
- `reproduce` implements the command-line interface that those scripts share.
- `campaigns` and `planted/` check that the fuzzer can still find known bugs.

The hostile clients and servers are in `votequorum_ipc.fuzzing`. The reproducers depend only on
`votequorum_ipc`, so you can run them without installing hypothesis or click.
"""
