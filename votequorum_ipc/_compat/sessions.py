"""The former name of `votequorum_ipc._process.session`."""

from votequorum_ipc._process.inherited import inherited_environment as inherited_environment
from votequorum_ipc._process.session import *
