"""Example vote callbacks for quorum devices.

Each is a runnable program; see docs/library/write-a-device.md.
"""
