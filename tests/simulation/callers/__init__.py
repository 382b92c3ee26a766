"""Draws the caller's behavior as well as the faults: `python -m tests.simulation --callers`.

A history has one program on node 1 of a three-node cluster that detects failures only after totem's timeouts.
The program uses the public API only, on any backend. Afterwards, we compare what the program believed at each
moment with the guarantees of docs/library/reliability.md.

- `plan` turns a seed into the program's call patterns and the faults.
- `lockstep` runs the program's threads one at a time, in virtual time.
- `backends` makes the same calls under trio, under asyncio, and without an event loop.
- `program` makes the calls and records the results.
- `cluster` injects the faults and records the announcements.
- `invariants` checks the records.
- `history` runs one plan and returns the outcome.
"""
