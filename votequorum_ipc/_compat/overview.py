"""The former name of `votequorum_ipc.node.overview`."""

from votequorum_ipc.node.overview import *
