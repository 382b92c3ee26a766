"""Which traced calls count as failures, and what they are called."""

import pytest

from votequorum_ipc import CsErrorCode
from votequorum_ipc.daemon.service import status
from votequorum_ipc.trace.messages import Client, Program, SeenCall
from votequorum_ipc.wire import cmap, cpg

CMAP = Client(Program(7, "tool"), "cmap")
CPG = Client(Program(7, "tool"), "cpg")
DELETE = cmap.DELETE.encode(key_name="key")
NEXT_KEY = cmap.ITER_NEXT.encode(iter_handle=1)
NEXT_GROUP = cpg.ITERATION_NEXT.encode(iteration_handle=1)

CALLS = {
    "end of keys": (CMAP, NEXT_KEY, status(cmap.ITER_NEXT_RESPONSE, CsErrorCode.NO_SECTIONS), ""),
    "end of groups": (CPG, NEXT_GROUP, status(cpg.ITERATION_NEXT_RESPONSE, CsErrorCode.NO_SECTIONS), ""),
    "failed iteration": (
        CMAP,
        NEXT_KEY,
        status(cmap.ITER_NEXT_RESPONSE, CsErrorCode.BAD_HANDLE),
        "BAD_HANDLE",
    ),
    "no iteration": (CMAP, DELETE, status(cmap.DELETE_RESPONSE, CsErrorCode.NO_SECTIONS), "NO_SECTIONS"),
    "unanswered": (CMAP, DELETE, b"", "no answer"),
    "unknown and unanswered": (CMAP, b"\x63" * 16, b"", "no answer"),
    "one-way": (CPG, cpg.MCAST.encode(guarantee=2, message=b"text"), b"", ""),
}


@pytest.mark.parametrize("case", CALLS)
def test_error_of_call(case):
    client, request, response, error = CALLS[case]
    assert SeenCall(1, client, request, response).error == error


def test_truncated_response_is_a_failure():
    call = SeenCall(1, CMAP, DELETE, cmap.DELETE_RESPONSE.encode()[:16])
    assert call.error
    assert call.answer_layout is None


def test_response_names_call_without_request():
    assert SeenCall(1, CMAP, b"", cmap.SET_CURRENT_MAP_RESPONSE.encode()).name == "set_current_map"
