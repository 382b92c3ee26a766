"""The former name of `votequorum_ipc.node.explain`."""

from votequorum_ipc.node.explain import *
