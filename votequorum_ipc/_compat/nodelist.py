"""The former name of `votequorum_ipc.node._config.nodelist`."""

from votequorum_ipc.node._config.nodelist import *
