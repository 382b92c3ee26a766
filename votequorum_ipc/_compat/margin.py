"""The former name of `votequorum_ipc.node.margin`."""

from votequorum_ipc.node.margin import *
