"""The former name of `votequorum_ipc.node.nodelist`."""

from votequorum_ipc.node.nodelist import *
