"""The former location of `votequorum_ipc._process.session`."""

from votequorum_ipc._process.inherited import inherited_environment
from votequorum_ipc._process.session import GRACE, Outcome, SessionCommand

__all__ = ["GRACE", "Outcome", "SessionCommand", "inherited_environment"]
