"""Real corosync daemons for the tests, tools, fuzz targets and benchmarks.

Each daemon runs on its own simulated host, which cleans up after itself.

- `waiting` polls for a condition until a deadline, so that tests don't have to sleep.
- `config` describes a corosync.conf as a dataclass.
- `installation` finds the corosync to run.
- `pidfd` opens process file descriptors on every build of Python.
- `namespace` temporarily moves a thread into another network namespace.
- `leftovers` removes the files that a killed daemon leaves in /dev/shm.
- `keeper` is the process that holds a host's namespaces and starts its daemon.
- `host` is the interface that tests use to control a host.
- `daemon` runs one corosync daemon on a host.
- `logs` reads a log while it grows, and parses corosync's lines.
- `valgrind` runs a daemon under valgrind.
- `switch` is the network between hosts.
- `faulty_cable` adds delays, packet loss and outages to a link between two nodes.
- `cluster` connects several daemons through a network that tests can partition.
- `pool` shares daemons between tests, and resets them before each test.
- `simulator` runs the simulator in place of a one-node daemon.
- `cref` wraps corosync's C libraries, which we use as a reference.
- `vqsim` drives `corosync-vqsim`, the reference for the quorum model.
- `compiler` checks what gcc can build on this machine.
- `requirements` checks whether this machine can run real daemons.
- `skipping` skips the tests that this machine cannot run.
- `backends` runs one coroutine under trio, under asyncio and without an event loop.
- `markdown` extracts the examples from a page of the documentation.
"""
