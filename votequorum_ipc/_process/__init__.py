"""Process supervision for `run`, quorum device commands and monitor hooks.

Commands are started by a supervisor, a forked process that does nothing else. The supervisor is a subreaper,
so every process that a command starts remains a descendant of the supervisor, even a daemon in its own
session. Once the supervisor has no children left, we know that all of the command's processes have exited.

The supervisor reports the exit status over a socket. The calling program therefore does not depend on
SIGCHLD, and a lost exit status is never mistaken for success.

The `supervisor` module implements the child's side of that socket, and `supervised` implements the parent's
side. `session` uses both to run short commands with a timeout.
"""
