"""Lets tests in different processes share an address.

- `turns` decides which locks a test needs, and waits for them.
- `locks` implements them as abstract sockets, and detects deadlocks.
- `wait_notice` tells the user which process a test is waiting for.
"""
