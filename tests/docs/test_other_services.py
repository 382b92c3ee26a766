"""The declarations in "Call other libqb services" match messages recorded from the real programs."""

from __future__ import annotations

import re

from harness.host import ROOT

PAGE = (ROOT / "docs" / "howto" / "other-services.md").read_text()
PACEMAKER, USBGUARD = re.findall(r"```python no-run\n(.*?)async def main", PAGE, re.DOTALL)


def test_pacemaker_example_matches_recorded_bytes():
    """Recorded from cibadmin and pacemaker-based 2.1.5."""
    names = {}
    exec(PACEMAKER, names)
    xml = '<cib_command t="cib" cib_op="register" cib_clientname="cibadmin" cib_callopt="4096"/>'
    header = bytes.fromhex("0100000000000000 7e00000000000000 0000000000000000 5600000000000000")
    request = header + bytes.fromhex("0002000001000000") + xml.encode() + b"\0"
    assert names["COMMAND"].encode(id=1, flags=names["WANTS_RESPONSE"], xml=xml) == request
    assert names["REPLY"].decode(request).xml == xml  # Both directions use the same header.


def test_usbguard_example_decodes_recorded_event():
    """Recorded from usbguard-daemon 1.1.2."""
    names = {}
    exec(USBGUARD, names)
    header = bytes.fromhex("07000000717f0000 3a000000717f0000 0000000000000000")
    event = header + bytes.fromhex("0a020801 12020a00 1a180a16 08011212") + b"allow id 1d6b:0002"
    rules = names["RULES"].decode(event)
    assert (rules.error, rules.protobuf[16:]) == (0, b"allow id 1d6b:0002")
