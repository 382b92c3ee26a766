"""The former location of `Outcome`. Old pickles refer to this module."""

from votequorum_ipc._process.session import Outcome as Outcome
