"""Shared memory and socket primitives that both the client and the server use.

| module | purpose |
|---|---|
| `buffer` | libqb's ring buffer |
| `semaphore` | atomic counters in shared memory |
| `memory` | access to a shared file, through a mapping or through system calls |
| `files` | safely open, create and remove shared files |
| `platform` | check that the memory layouts are valid on this machine |
| `sockets` | messages with credentials, and named datagram sockets |
"""
