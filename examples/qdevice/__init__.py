"""Example vote callbacks for quorum devices.

Each is a runnable program, and the arbiter comes with its server and its test; see
docs/library/write-a-device.md.
"""
