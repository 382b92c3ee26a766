"""The tables of the Wireshark dissector. tests/cli/test_trace.py runs the script in tshark."""

import pytest

from votequorum_ipc.cli.trace.wireshark import dissector


@pytest.fixture(scope="module")
def lines():
    return [line.strip() for line in dissector(52)]


@pytest.mark.parametrize(
    "entry",
    [
        '[11] = "ACCESS",',
        '["votequorum request 5"] = {"qdevice_register", {"name", "stringz", 16, 255}},',
        '["cmap request 1"] = {"delete", {"key_name", "stringz", 24, 256}},',
        '["cmap response 2"] = {"get", {"value_len", "uint64", 24, 8}, {"type", "uint8", 32, 1}, '
        '{"value", "bytes", 40, -1}},',
    ],
    ids=["error", "char array", "name with length", "rest of message"],
)
def test_table_entry(lines, entry):
    assert entry in lines
