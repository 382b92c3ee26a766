"""A deterministic simulation of a cluster and its clients: `python -m tests.simulation --seed 7`.

A seed determines a `Plan`: the configuration, the transport, the client programs and their calls, and the
faults and when they occur. A history is one run of a plan. It uses virtual time, and the seed also determines
the task order. Whenever a program receives a result, we check that result against the cluster model.

- `schedule` runs trio with a virtual clock and a seeded task order.
- `plan` turns a seed into a plan.
- `world` runs the cluster, injects faults, and records what each node knew and announced at each time.
- `invariants` has the invariants for views, statuses and device votes.
- `actors` has the client programs: watchers, status readers and quorum devices.
- `history` runs one plan and returns the outcome.
- `defects` deliberately injects bugs into the library, to check that the invariants catch them.
- `callers` is a second simulation, which also draws how the program calls: backend, timeouts, threads.
"""
