"""Lets tests in different processes share an address.

- `turns` reserves the sockets, and detects deadlocks.
- `wait_notice` tells the user which process a test is waiting for.
"""
