"""Check protocol_specs/test-data.md against the files that it describes."""

import gzip
import json
import struct
import sys

import pytest

from harness.host import ROOT
from harness.markdown import code_blocks
from protocol_specs import conversations
from protocol_specs.frames import VECTORS
from votequorum_ipc.wire import Kind

PAGE = (ROOT / "protocol_specs" / "test-data.md").read_text()
MESSAGE_KINDS = {0: Kind.REQUEST, 1: Kind.RESPONSE, 2: Kind.EVENT}
PROGRAM = 4


def packets(name):
    """Yield the header fields and the payload of each packet, using only what the page says."""
    data = gzip.decompress((conversations.DIRECTORY / f"{name}.pcap.gz").read_bytes())
    assert struct.unpack_from("<I16xI", data) == (0xA1B2C3D4, 147)
    offset = 24
    while offset < len(data):
        (length,) = struct.unpack_from("<8xI4x", data, offset)
        packet = data[offset + 16 : offset + 16 + length]
        yield *struct.unpack_from("<BBBBI12s32s", packet), packet[52:]
        offset += 16 + length


def test_example_is_a_vector():
    [example] = code_blocks(PAGE, "toml")
    assert example in (VECTORS / "quorum.toml").read_text()


@pytest.mark.skipif(sys.byteorder != "little", reason="the files were recorded on a little-endian machine")
def test_recordings_follow_the_format():
    messages = []
    for name in conversations.names():
        for _, kind, _, _, pid, service, _, payload in packets(name):
            if kind in MESSAGE_KINDS:
                messages.append((service.rstrip(b"\0").decode(), MESSAGE_KINDS[kind], payload))
            elif kind == PROGRAM:
                assert json.loads(payload)["pid"] == pid
    assert messages == list(conversations.messages())
