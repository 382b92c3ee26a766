"""Modules at their earlier names, so that programs that import them keep working.

`votequorum_ipc` searches this folder after its own: `votequorum_ipc.watch` is found here. Each module has all
names of the one that took its place.
"""
