"""Compares our decoder with the vectors' field values, which a C program read through corosync's structs."""

import sys

import construct as c
import pytest

from protocol_specs.frames import REFUSAL, STRUCTURES, layout_of, load
from votequorum_ipc.errors import CsErrorCode
from votequorum_ipc.wire import SERVICES, Kind, cfg, cpg, reply_error
from votequorum_ipc.wire.header import RESPONSE_HEADER

if sys.byteorder != "little":
    pytest.skip("the frames were recorded on a little-endian machine", allow_module_level=True)

FRAMES = {f"{service}: {frame}": (service, frame) for service in SERVICES for frame in load(service)}


def declaration_of(service, frame):
    if frame.message in STRUCTURES:
        return STRUCTURES[frame.message]
    layout = layout_of(service, frame)
    success = 0 if service == "setup" else CsErrorCode.OK
    if frame.message == REFUSAL or (layout.kind is Kind.RESPONSE and reply_error(frame.data) != success):
        return c.Struct(*RESPONSE_HEADER)
    return layout.construct


def decoded_fields(service, frame):
    """Decode a frame, including the arrays of structs that `wire` declares as plain bytes."""
    fields = declaration_of(service, frame).parse(frame.data)
    if "link_status" in fields:
        fields.link_status = cfg.LINK_STATUS[cfg.MAX_LINKS].parse(fields.link_status)
    if "member_count" in fields:
        members = cpg.ADDRESS[fields.member_count].parse(fields.member_list)
        fields.member_list = [{"nodeid": member.nodeid, "pid": member.pid} for member in members]
    if "interfaces" in fields:
        fields.interfaces = used_interfaces(fields.interfaces, fields.interface_count)
    return plain(fields)


def used_interfaces(data, count):
    names, statuses = (field.subcon.subcon for field in cfg.INTERFACES.subcons)
    pairs = zip(
        names[count].parse(data),
        statuses[count].parse(data[cfg.MAX_INTERFACES * names.sizeof() :]),
        strict=True,
    )
    return [{"interface_name": name, "interface_status": status} for name, status in pairs]


def plain(value):
    """Convert containers and named tuples to dicts and lists."""
    if hasattr(value, "_asdict"):
        return value._asdict()
    if isinstance(value, dict):
        return {name: plain(item) for name, item in value.items() if not name.startswith("_")}
    if isinstance(value, list):
        return [plain(item) for item in value]
    return value


def expected_fields(frame):
    fields = dict(frame.fields)
    for name, value in frame.fields.items():
        match value:
            case {"offset": offset, "length": length}:
                fields[name] = frame.data[offset : offset + length]
    return fields


@pytest.mark.parametrize(("service", "frame"), FRAMES.values(), ids=FRAMES)
def test_decoder_matches_stored_fields(service, frame):
    assert frame.fields, "run python -m protocol_specs.fields"
    assert decoded_fields(service, frame) == expected_fields(frame)
