"""The parts of `server`, the server that tests a client.

- `connection` serves one client. It uses `handshake`, and then `requests` and `events`.
- `session` is the state that the connections share. Its `activity` decides when a client is idle, and its
  `reconnects` when to refuse one.
- `corosync_responses` takes the healthy responses of corosync's services from a simulated cluster.
- `generic_responses` derives responses from a service's declaration, with values from `healthy_values`.
- `outgoing` is a message on its way to the client, which a fault can change.
- `faults` finds the faults that a message triggers, and `mistakes` those that can't do what they say.
"""
