"""Enumerations, flags and sizes have the values of corosync's and libqb's public C headers."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import construct as c
import pytest

from harness.skipping import skip_unavailable
from votequorum_ipc.types import (
    QDEVICE_MAX_NAME_LEN,
    QDEVICE_NODEID,
    DispatchFlags,
    InfoFlags,
    NodeState,
    QuorumType,
    TrackFlags,
)
from votequorum_ipc.wire.fields import RING_ID
from votequorum_ipc.wire.header import REQUEST_HEADER, RESPONSE_HEADER
from votequorum_ipc.wire.parts import offset_of
from votequorum_ipc.wire.quorum import MODEL_V0, MODEL_V1
from votequorum_ipc.wire.setup import (
    AUTHENTICATE,
    CHUNK_HEADER,
    PATH_MAX,
    RING_HEADER,
    SEM_T_SIZE,
    TRANSPORT_SHM,
    TRANSPORT_SOCKET,
)
from votequorum_ipc.wire.votequorum import NodeEntry

HEADERS = """
#include <limits.h>
#include <semaphore.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/un.h>
#include <corosync/corotypes.h>
#include <corosync/quorum.h>
#include <corosync/votequorum.h>
#include <qb/qbipc_common.h>
"""


REQUEST = c.Struct(*REQUEST_HEADER)
RESPONSE = c.Struct(*RESPONSE_HEADER)
NEWER = InfoFlags.QDEVICE_HAS_EXTRA_INFO

EXPECTED: dict[str, int] = {
    **{f"VOTEQUORUM_INFO_{flag.name}": flag.value for flag in InfoFlags if flag is not NEWER},
    **{f"VOTEQUORUM_NODESTATE_{state.name}": state.value for state in NodeState},
    **{f"CS_TRACK_{flag.name}": flag.value for flag in TrackFlags},
    **{f"CS_DISPATCH_{flag.name}": flag.value for flag in DispatchFlags},
    **{f"QUORUM_{kind.name}": kind.value for kind in QuorumType},
    "QUORUM_MODEL_V0": MODEL_V0,
    "QUORUM_MODEL_V1": MODEL_V1,
    "VOTEQUORUM_QDEVICE_MAX_NAME_LEN": QDEVICE_MAX_NAME_LEN,
    "VOTEQUORUM_QDEVICE_NODEID": QDEVICE_NODEID,
    "QB_IPC_MSG_AUTHENTICATE": AUTHENTICATE,
    "QB_IPC_SHM": TRANSPORT_SHM,
    "QB_IPC_SOCKET": TRANSPORT_SOCKET,
    "PATH_MAX": PATH_MAX,
    "sizeof(sem_t)": SEM_T_SIZE,
    "sizeof(uint32_t)": CHUNK_HEADER.sizeof() // 2,
    "sizeof(votequorum_ring_id_t)": RING_ID.sizeof(),
    "offsetof(votequorum_ring_id_t, seq)": offset_of(RING_ID.subcon, "seq"),
    "sizeof(struct quorum_ring_id)": RING_ID.sizeof(),
    "offsetof(struct quorum_ring_id, seq)": offset_of(RING_ID.subcon, "seq"),
    "sizeof(votequorum_node_t)": 4 * len(NodeEntry._fields),
    "offsetof(votequorum_node_t, state)": 4 * NodeEntry._fields.index("state"),
    "sizeof(struct qb_ipc_request_header)": REQUEST.sizeof(),
    "offsetof(struct qb_ipc_request_header, size)": offset_of(REQUEST, "size"),
    "sizeof(struct qb_ipc_response_header)": RESPONSE.sizeof(),
    "offsetof(struct qb_ipc_response_header, size)": offset_of(RESPONSE, "size"),
    "offsetof(struct qb_ipc_response_header, error)": offset_of(RESPONSE, "error"),
}
"""C expressions, and their expected values."""


@pytest.fixture(scope="module")
def c_values(real_corosync: None, tmp_path_factory: pytest.TempPathFactory) -> dict[str, int]:
    """The values of the expressions, computed by a C compiler."""
    compiler = shutil.which("cc") or shutil.which("gcc") or ""
    if not compiler:
        skip_unavailable("no C compiler is installed (apt install gcc)")
    directory: Path = tmp_path_factory.mktemp("c")
    lines = [f'    printf("%lld\\n", (long long)({expression}));' for expression in EXPECTED]
    source = directory / "values.c"
    source.write_text(HEADERS + "int main(void)\n{\n" + "\n".join(lines) + "\n    return 0;\n}\n")
    program = directory / "values"
    subprocess.run([compiler, "-o", program, source], check=True)
    printed = subprocess.run([program], check=True, capture_output=True, text=True).stdout.split()
    return dict(zip(EXPECTED, map(int, printed), strict=True))


@pytest.mark.parametrize("expression", EXPECTED)
def test_constants_match_c_headers(c_values: dict[str, int], expression: str) -> None:
    assert EXPECTED[expression] == c_values[expression]


def test_ring_semaphore_is_aligned() -> None:
    assert offset_of(RING_HEADER, "posted_sem") % 8 == 0
