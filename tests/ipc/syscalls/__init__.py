"""Make the nth system call fail, for every n.

  python -m tests.ipc.syscalls

A subject process connects, makes calls, receives events and disconnects, while strace makes one of its system
calls fail. Each case is a scenario, a kind of call, an errno, and the number of the call that fails. The
scenario must succeed or raise `CsError` within a time limit, and must not leak anything. strace attaches when
the subject is ready, so that the interpreter's start is not disturbed. The subject forks a child for each
case, so it imports only once.

faults      which kinds of call may fail, and how
scenarios   what the subject does
subject     the process that does it
sweep       runs cases and judges them
"""
