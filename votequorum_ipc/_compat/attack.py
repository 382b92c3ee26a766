"""The former name of `votequorum_ipc.strategies.steps`."""

from votequorum_ipc.strategies.steps import *
