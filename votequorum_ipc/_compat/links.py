"""The former name of `votequorum_ipc.node.links`."""

from votequorum_ipc.node.links import *
