"""The soak test: `make soak MINUTES=60`, or `python -m tools.soak --minutes 60`.

Three real corosync daemons form a cluster in namespaces; two use shared memory and one uses sockets. On each
node, a client process makes calls, tracks events and watches quorum concurrently. Meanwhile, the test
partitions the network, kills, stops and freezes daemons, and kills clients. After each round of faults, the
cluster is healed, the clients close their connections, and the following invariants are checked:

- No client holds more file descriptors, mappings or tasks than after its first round, or any files. Its
  memory use stays close to that after its second round.
- Each tracker received exactly the events that its daemon logged while it was connected, in the same order.
  The same applies to the membership changes that `watch_quorum` reported.
- `watch_quorum` reported each loss or gain of quorum that its daemon logged.
- The callers, trackers and watchers saw no exception other than `Library` and `TryAgain`.
- No `getinfo` response or event reported quorum for a node with too few votes.
- `watch_quorum` never reported quorum while it was disconnected.
- The clients have removed the files that killed daemons left in /dev/shm, except for one idle connection.
- No daemon has exited by itself, except because of a known bug in corosync.

The last round isolates a node until it loses quorum. `getquorate`, `getinfo`, the trackers and the watcher
must report the loss and the recovery. The node is then killed and restarted, and the watcher must reconnect.
By then, each kind of call must have succeeded, and the trackers and watchers must have received events.

Modules:

client    the client process that runs on each node
history   derives the expected events from a daemon's log, and compares histories with them
chaos     injects the faults and checks the invariants
report    the counters and the final report
"""
