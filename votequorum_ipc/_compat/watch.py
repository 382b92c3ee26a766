"""The former name of `votequorum_ipc.node.watch`."""

from votequorum_ipc.node.watch import *
