"""Shared memory and socket primitives that both the client and the server use.

| module | purpose |
|---|---|
| `buffer` | libqb's ring buffer |
| `semaphore` | atomic counters in shared memory |
| `memory` | access to a shared file, through a mapping or through system calls |
| `files` | safe opening, creation and removal of shared files |
| `platform` | a check that the memory layouts are valid on this machine |
| `sockets` | helpers for receiving the peer's credentials and for creating datagram sockets |
"""
