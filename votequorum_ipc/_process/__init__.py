"""Runs commands, and ends them with everything that they have started.

Strategy: each run of a command has a guardian, a forked process that does nothing else. The guardian adopts
orphans. So whatever the command starts stays below the guardian, also a daemon in a session of its own, and
everything has ended when the kernel says that no child is left. Programs hear from the guardian how the
command has ended. So they need no SIGCHLD, and a status that is lost is not taken for a success.
"""
