"""Example vote callbacks for quorum devices.

Each is a runnable program; see docs/operations/quorum-devices.md.
"""
