"""The former location of the `Change` classes, which are now in `votequorum_ipc.types`."""

from votequorum_ipc.node.follow import *
from votequorum_ipc.types import (
    Change,
    DeviceChanged,
    ExpectedVotesChanged,
    MembershipChanged,
    NodeVotesChanged,
    QuorumChanged,
    VotesChanged,
)
