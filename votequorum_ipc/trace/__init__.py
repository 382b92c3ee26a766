"""Passive tracing of the messages between a libqb server, usually corosync, and its clients.

Each client has three ring buffers in /dev/shm, which root can read. The modules, from the bottom up:

- `discovery` opens the ring files as soon as corosync creates them, and `programs` identifies the client.
- `ring` reads one ring buffer.
- `connection` matches the requests of one connection with their responses.
- `tracer` polls all connections and returns the records defined in `messages`.
- `recording` writes those records to a pcap file and reads them back.
"""
