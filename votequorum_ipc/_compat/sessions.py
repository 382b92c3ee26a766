"""The former name of `votequorum_ipc._process.session`."""

from votequorum_ipc._process.session import *
