"""The parts of `check_client`, which tests a client with the server in `_hostile_server/`.

- `against_hostile_server` runs the client, and `verdict` examines its exit status and output.
- `ending` waits for the client to exit, and ends the run of one that needs corosync to go away first.
- `pauses` decides how long the server waits for a silent client.
"""
