"""A case prints as code that rebuilds it."""

import enum
import math
from types import SimpleNamespace
from unittest import mock

import pytest
from hypothesis.vendor.pretty import RepresentationPrinter

from fuzz.case_code import as_code, rebuild
from votequorum_ipc import CsErrorCode, TrackFlags
from votequorum_ipc.strategies import Frame


class Read(enum.Flag):
    """`strategies.cases` has this name too."""

    HEAD = 1
    BODY = 2


TARGET = SimpleNamespace(names={"CsErrorCode": CsErrorCode, "TrackFlags": TrackFlags, "Read": Read})


def assert_rebuilds(case):
    assert repr(rebuild(as_code(case), TARGET)) == repr(case)


@pytest.mark.parametrize("flags", [*map(TrackFlags, [0, 1, 3, 64, 65]), *map(Read, range(4))], ids=repr)
def test_flags_are_rebuilt(flags):
    assert_rebuilds([flags])


def test_int_enum_is_rebuilt():
    assert_rebuilds(CsErrorCode.TRY_AGAIN)


def in_frame(items):
    return Frame("quorum", "notification event", {"view_list": items})


@pytest.mark.parametrize("wrap", [list, tuple, in_frame])
@pytest.mark.parametrize("item", [7, {"nodeid": 7, "state": 1}], ids=["numbers", "records"])
def test_long_list_is_printed_at_once(wrap, item):
    """Every case is printed, and hypothesis takes longer to print an item than we take to generate it."""
    case = wrap([item] * 1500)
    pretty = RepresentationPrinter.pretty
    with mock.patch.object(RepresentationPrinter, "pretty", autospec=True, side_effect=pretty) as spy:
        assert_rebuilds(case)
    assert spy.call_count <= 5


@pytest.mark.parametrize("wrap", [list, in_frame])
@pytest.mark.parametrize("item", [TrackFlags(1), math.inf, {"flags": Read(1)}, {Read(1): 1}], ids=repr)
def test_long_mixed_list_is_rebuilt(wrap, item):
    assert_rebuilds(wrap([7] * 20 + [item]))
    assert_rebuilds(wrap([{"nodeid": 7}] * 20 + [item]))
