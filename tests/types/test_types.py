"""Tests for the value types: how they are printed and copied, and what they do with unknown values."""

from __future__ import annotations

import contextlib
import copy
import pickle

import pytest

from votequorum_ipc import Exist, Votequorum
from votequorum_ipc.testing import simulated_cluster
from votequorum_ipc.types import (
    CpgAddress,
    CpgConfchg,
    CpgReason,
    InfoFlags,
    NodeState,
    OpenFlag,
    RingId,
    TrackFlags,
    TrackType,
)


def test_node_state_enum_accepts_unknown_number() -> None:
    state = NodeState(0)
    assert (state, state.name, state.value) == (0, "UNKNOWN_0", 0)
    assert NodeState(7) == NodeState(7)


def test_getinfo_flags_keep_unrecognized_bits() -> None:
    assert InfoFlags(1 << 20 | 2).value == 1 << 20 | 2


def test_ring_id_str_matches_corosync() -> None:
    assert str(RingId(1, 0xA4)) == "1.a4"


def test_newer_ring_is_greater() -> None:
    old, new = RingId(2, 13), RingId(1, 17)
    assert [old < new, old <= new, old > new, old >= new] == [True, True, False, False]


def test_ring_id_is_not_ordered_with_none() -> None:
    with pytest.raises(TypeError, match="not supported between"):
        max([RingId(1, 4), None])  # type: ignore[type-var]


UNKNOWN_FLAGS = range(1 << 20, 1 << 32, (1 << 32) // 999)
"""A thousand values, each with bits that have no name."""


@pytest.mark.parametrize("flags", [InfoFlags, TrackFlags, TrackType])
def test_unknown_flag_bits_do_not_leak_memory(flags: type[OpenFlag]) -> None:
    """Caching every value that a peer sends would leak memory."""
    remembered = len(flags._value2member_map_)
    for number in UNKNOWN_FLAGS:
        assert flags(number) == number
        assert flags(number) | flags(1) == number | 1
    # Combinations of known bits may be cached, because there are only a few of them.
    assert len(flags._value2member_map_) - remembered <= len(flags)


async def test_bad_trackstart_flags_do_not_leak_simulator_memory() -> None:
    """A client that keeps sending new flag values must not grow the simulator's memory."""
    async with simulated_cluster(1) as cluster, Votequorum.initialize(address=cluster.address(1)) as vq:
        await vq.trackstart(flags=TrackFlags.CURRENT)
        remembered = len(TrackFlags._value2member_map_)
        for number in UNKNOWN_FLAGS[:50]:
            with contextlib.suppress(Exist):
                await vq.trackstart(flags=number)  # type: ignore[arg-type]
        assert len(TrackFlags._value2member_map_) == remembered


@pytest.mark.parametrize(
    "value", [NodeState(0), NodeState(99), NodeState.MEMBER, InfoFlags(2 | 1 << 20), TrackFlags(9)], ids=repr
)
def test_unknown_enum_values_are_picklable(value: NodeState | OpenFlag) -> None:
    copies = [copy.copy(value), copy.deepcopy(value), pickle.loads(pickle.dumps(value))]
    assert [(type(twin), twin) for twin in copies] == [(type(value), value)] * 3


def test_enum_is_pickled_as_its_number() -> None:
    """A `NodeState` is pickled by value, because an unknown value has no member name."""
    assert NodeState(99).__reduce_ex__(4) == (NodeState, (99,))


def test_equal_confchg_events_have_equal_hashes() -> None:
    member = CpgAddress(1, 100)
    joined = CpgConfchg("group", (member,), {member: CpgReason.JOIN}, {})
    merged = CpgConfchg("group", (member,), {member: CpgReason.NODEUP}, {})
    assert len({joined, copy.deepcopy(joined), merged}) == 2
