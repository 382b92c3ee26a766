"""Tests for identifying messages, computing field offsets and formatting hex dumps."""

import re
import subprocess
import sys

import pytest

from protocol_specs.frames import find, layout_of, load
from votequorum_ipc import wire
from votequorum_ipc.errors import InvalidParam, MessageError
from votequorum_ipc.wire import SERVICES, Kind, identify, quorum, setup, votequorum
from votequorum_ipc.wire.parts import parts, pieces


def test_message_type_is_identified_from_bytes():
    for service in SERVICES:
        for frame in load(service):
            if layout := layout_of(service, frame):
                assert identify(service, frame.data, layout.kind is not Kind.REQUEST) is layout


def test_refusal_is_not_mistaken_for_response_with_id_0():
    """A refusal must not be mistaken for the response with id 0."""
    refused = find("votequorum", "refusal", "unknown message")
    assert identify("quorum", refused.data, from_server=True) is setup.REFUSAL


def test_identify_rejects_unknown_id_or_service():
    with pytest.raises(MessageError, match="quorum has no request with id 99"):
        identify("quorum", b"\x63\0\0\0")
    with pytest.raises(InvalidParam, match="unknown service 'ring'"):
        identify("ring", b"\0\0\0\0")


def test_byte_offset_of_a_field_can_be_queried():
    """A field that follows a list has no fixed offset."""
    assert votequorum.QDEVICE_POLL.offset("ring_id") == 280
    assert votequorum.QDEVICE_POLL.offset("ring_id.seq") == 288
    with pytest.raises(ValueError, match=r"starts at 60 \+ 4 \* member_list_entries \+ "):
        quorum.V1_NODELIST_NOTIFICATION.offset("left_list")
    with pytest.raises(
        ValueError, match=r"unknown field 'ring'; the fields are id, size, name, cast_vote, ring_id\."
    ):
        votequorum.QDEVICE_POLL.offset("ring")


def test_layout_repr_and_dump():
    assert repr(votequorum.SETVOTES) == "<setvotes request: votes, nodeid>"
    lines = votequorum.GETINFO_RESPONSE.dump().splitlines()
    assert [line.split() for line in lines if "qdevice_name" in line] == [
        ["qdevice_name", "char[255]", "255", "60"]
    ]


def test_dump_covers_every_byte():
    for service in SERVICES:
        for frame in load(service):
            if layout := layout_of(service, frame):
                lines = layout.dump(frame.data).splitlines()
                starts = [int(line[:4], 16) for line in lines] + [len(frame.data)]
                for line, start, end in zip(lines, starts, starts[1:], strict=False):
                    counted = re.search("… (\\d+)", line)
                    size = int(counted[1]) if counted else len(bytes.fromhex(line[6:53]))
                    assert start + size == end, line


def test_dump_omits_body_of_error_response():
    answer = find("votequorum", "getinfo response", "unknown node")
    assert votequorum.GETINFO_RESPONSE.dump(answer.data).endswith("0018  … 296 unused bytes")


def test_hex_dump_of_wrong_message_type_raises():
    with pytest.raises(MessageError, match="getinfo request"):
        votequorum.GETINFO.dump(votequorum.TRACKSTOP.encode())


@pytest.mark.parametrize("layout", [each for layouts in SERVICES.values() for each in layouts], ids=str)
def test_frame_fields_have_no_gaps_or_overlaps(layout):
    end = 0
    for part in parts(layout.construct):
        assert part.start == end
        end += part.size or 0
    assert end == layout.least_size


def test_field_offsets_in_a_frame_have_no_gaps():
    data = quorum.V1_NODELIST_NOTIFICATION.encode(
        ring_id=(1, 2), member_list=[1, 2, 3], joined_list=[3], left_list=[]
    )
    found = list(pieces(quorum.V1_NODELIST_NOTIFICATION.construct, data))
    assert [piece.start for piece in found] == [0, *(piece.start + piece.size for piece in found[:-1])]
    values = {piece.name: piece.value for piece in found}
    assert (values["ring_id.seq"], values["joined_list"]) == (2, [3])


def test_submodules_are_package_attributes():
    program = "import votequorum_ipc as v; print(v.wire.votequorum, v.ipc, v.blocking, v.testing, v.qdevice)"
    subprocess.run([sys.executable, "-c", program], check=True)


def test_dir_of_wire_package_lists_public_names():
    assert {"identify", "SERVICES", "votequorum", "cpg", "setup"} <= set(dir(wire))
