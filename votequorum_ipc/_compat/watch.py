"""The former name of `votequorum_ipc.node.watch`."""

from votequorum_ipc.node.watch import *
from votequorum_ipc.types import Connected, Lost
