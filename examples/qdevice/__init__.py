"""Example vote callbacks for quorum devices. Each is a runnable program; see docs/quorum-devices.md."""
