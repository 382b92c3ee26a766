"""The sweep: `make sweep TRIALS=200`, or `python -m tools.sweep --trials 200`.

Random faults rarely hit the few milliseconds in which a vote or a lock changes hands, so the sweep aims at
them. A trial starts a cluster of real nodes with quorum devices or a lock, and provokes one of the programs'
own transitions. It injects a first fault up to a second before or after that transition, and a second fault
later. When the rings have settled, it repairs the cluster, waits for it to recover, and judges the logs.
Trials mostly wait, so many of them run side by side.

The report separates lasting violations from brief ones. It lists an old yes separately if the logs show a
window that no client can close. Any other violation makes the sweep exit with status 1.

Modules:

timing       the timeouts of the clusters and the programs
plan         all that is random about a trial, drawn from a seed
programs     the device, the lock and the watcher, which log their transitions
forking      runs a program on a node
timeline     the merged logs of a trial, and corosync's decisions in them
recorder     builds the timeline while the logs grow
agenda       injects faults at their times while a trial waits
site         a cluster with its programs, and the faults
transitions  how to provoke and recognize each transition
trial        the steps of a trial
judge        the invariants
windows      recognizes the old votes that no client can prevent
runner       runs trials side by side
report       the results, and the final report
"""
