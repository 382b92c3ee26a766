"""The former name of `votequorum_ipc.strategies.cases`."""

from ..strategies.cases import *
from ..strategies.handshakes import Event as Event
