"""The former name of `votequorum_ipc.node.follow`."""

from votequorum_ipc.node.follow import *
