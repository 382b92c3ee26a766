"""The former name of `votequorum_ipc.addresses`."""

from votequorum_ipc.addresses import *
