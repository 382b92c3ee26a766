"""Where a message in string literals starts and ends."""

import pytest

from votequorum_ipc.cli.decode.pasted import pasted
from votequorum_ipc.wire import votequorum

REQUEST = votequorum.GETINFO.encode(nodeid=1)
HEADER_ONLY = votequorum.TRACKSTOP.encode()


def messages(text):
    return [(found.line, found.data) for found in pasted(text)]


@pytest.mark.parametrize("line", ["{}\n", "{},\n"])
@pytest.mark.parametrize("count", [1, 2])
def test_header_only_message_is_kept(line, count):
    assert [found.data for found in pasted(line.format(HEADER_ONLY) * count)] == [HEADER_ONLY] * count


def test_joined_message_has_its_first_line():
    assert messages(f"\n{REQUEST[:8]}\n{REQUEST[8:]}\n") == [(2, REQUEST)]


def test_short_parts_are_skipped():
    assert messages(f"(b'a'\nb'b')\n{REQUEST}") == [(3, REQUEST)]


def test_new_statement_ends_a_message():
    assert messages(f"x = {REQUEST[:16]}\ny = {REQUEST[16:]}\n") == [(1, REQUEST[:16])]


def test_truncated_message_in_brackets():
    assert messages(f"x = (\n{REQUEST[:10]}\n{REQUEST[10:20]}\n)") == [(2, REQUEST[:20])]


def test_apostrophe_is_not_a_literal():
    assert messages(f"this is node b's request to the daemon\n{REQUEST}") == [(2, REQUEST)]


@pytest.mark.parametrize("data", [REQUEST, REQUEST[:-2]], ids=["complete", "truncated"])
def test_gdb_string_is_not_padded(data):
    """gdb omits at most one NUL."""
    escaped = "".join(f"\\{byte:03o}" for byte in data)
    assert messages(f'$1 = "{escaped}"') == [(1, data)]


@pytest.mark.parametrize(
    ("printed", "data"),
    [('café"', "café".encode()), ("\", '€' <repeats 12 times>", "€".encode() * 12)],
    ids=["character", "repeated"],
)
def test_gdb_string_in_utf8_locale(printed, data):
    header = "".join(f"\\{byte:03o}" for byte in HEADER_ONLY)
    assert messages(f'$1 = "{header}{printed}') == [(1, HEADER_ONLY + data)]


def test_literal_in_comment_is_found():
    assert messages(f"# {REQUEST}") == [(1, REQUEST)]
