"""The fuzzer that runs from a checkout, as `python -m fuzz`. Start with README.md.

- `target` defines what a target is, and `targets/` contains them.
- `runner` runs a target for a given time, and `failures` stores and replays what it finds.
- `findings/` has the bugs found in corosync, with reproducers. `reproduce` is their `main` function.
- `campaigns` and `planted/` check that the fuzzer can still find known bugs.

The hostile clients and servers are in `votequorum_ipc.fuzzing`. Reproducers need only the library, without
hypothesis or click.
"""
