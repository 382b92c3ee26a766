"""Random asyncio services on `run_while_quorate` and `run_qdevice`, stopped in each turn of the event loop.

A script replaces corosync, and the clock is virtual, so a scenario always runs in the same way.

| module | content |
|---|---|
| `steps` | the body of the program's function: task groups whose children fail, timeouts, and cleanup |
| `scenarios` | a function, and the stops that arrive while it runs |
| `doubles` | the virtual event loop and the scripted cluster |
| `running` | runs a scenario, and records its history |
| `oracle` | finds the fault in a history |
"""
