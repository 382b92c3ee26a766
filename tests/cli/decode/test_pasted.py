"""Tests for extracting bytes from pasted text, and for the errors reported when the text is malformed."""

import contextlib
import pprint
import re
import subprocess
import textwrap
import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from votequorum_ipc.cli.decode.extracted import MAX_BYTES
from votequorum_ipc.cli.decode.pasted import pasted
from votequorum_ipc.errors import MessageError
from votequorum_ipc.wire import votequorum

pytestmark = pytest.mark.sweep

REQUEST = votequorum.QDEVICE_POLL.encode(name="Example", cast_vote=1, ring_id=(1, 5))

HEXDUMP = """\
00000000  08 00 00 00 00 00 00 00  28 01 00 00 00 00 00 00  |........(.......|
00000010  45 78 61 6d 70 6c 65 00  00 00 00 00 00 00 00 00  |Example.........|
00000020  00 00 00 00 00 00 00 00  00 00 00 00 00 00 00 00  |................|
*
00000110  01 00 00 00 00 00 00 00  01 00 00 00 00 00 00 00  |................|
00000120  05 00 00 00 00 00 00 00                           |........|
00000128
"""

HEXDUMP_WITHOUT_C = """\
0000000 0008 0000 0000 0000 0128 0000 0000 0000
0000010 7845 6d61 6c70 0065 0000 0000 0000 0000
0000020 0000 0000 0000 0000 0000 0000 0000 0000
*
0000110 0001 0000 0000 0000 0001 0000 0000 0000
0000120 0005 0000 0000 0000
0000128
"""

OD = """\
0000000 08 00 00 00 00 00 00 00 28 01 00 00 00 00 00 00
0000020 45 78 61 6d 70 6c 65 00 00 00 00 00 00 00 00 00
0000040 00 00 00 00 00 00 00 00 00 00 00 00 00 00 00 00
*
0000420 01 00 00 00 00 00 00 00 01 00 00 00 00 00 00 00
0000440 05 00 00 00 00 00 00 00
0000450
"""


SETVOTES = votequorum.SETVOTES.encode(votes=3, nodeid=2)

HEXDUMP_OF_SETVOTES = """\
00000000  02 00 00 00 00 00 00 00  18 00 00 00 00 00 00 00  |................|
00000010  03 00 00 00 02 00 00 00                           |........|
00000018
"""


def xxd(data):
    """Format `data` the way `xxd` does."""
    rows = (data[start : start + 16] for start in range(0, len(data), 16))
    return "".join(
        f"{number * 16:08x}: {row.hex(' ', 2):39}  {''.join(chr(c) if 32 <= c < 127 else '.' for c in row)}\n"
        for number, row in enumerate(rows)
    )


def escaped(data):
    """Format `data` the way `strace -xx` does."""
    return "".join(f"\\x{byte:02x}" for byte in data)


def collapsed(text):
    """Collapse runs of spaces, as a web browser would."""
    return re.sub(" +", " ", text)


def wrapped(text, width):
    return "\n".join(part for line in text.splitlines() for part in textwrap.wrap(line, width))


@pytest.mark.parametrize(
    "text",
    [
        pytest.param(HEXDUMP, id="hexdump -C"),
        pytest.param(HEXDUMP_WITHOUT_C, id="hexdump"),
        pytest.param(OD, id="od -t x1"),
        pytest.param(xxd(REQUEST), id="xxd"),
        pytest.param(REQUEST.hex(), id="plain"),
        pytest.param(REQUEST.hex(" ", 4).upper(), id="words in capitals"),
        pytest.param(votequorum.QDEVICE_POLL.dump(REQUEST), id="dump"),
        pytest.param(", ".join(map("0x{:02x}".format, REQUEST)), id="C"),
        pytest.param(f"char m[] = {{{','.join(map('0x{:02x}'.format, REQUEST))}}};", id="C array"),
        pytest.param("".join(f'  "{escaped(REQUEST[i:][:8])}"\n' for i in range(0, 296, 8)), id="C string"),
        pytest.param("0x7ffe10:\t" + "\t".join(map("0x{:02x}".format, REQUEST)), id="gdb"),
        pytest.param(f">>> message = {REQUEST!r}", id="Python"),
        pytest.param(HEXDUMP.replace("\n", "\r\n"), id="CRLF"),
        pytest.param(f"[root@node1 ~]# hexdump -C message\n{HEXDUMP}[root@node1 ~]# ", id="prompts"),
        pytest.param(textwrap.indent(HEXDUMP, "> > "), id="quoted in a mail"),
        pytest.param(REQUEST.hex(":"), id="colons"),
        pytest.param(REQUEST.hex("-").upper(), id="dashes"),
        pytest.param(textwrap.indent(wrapped(REQUEST.hex(":"), 45), "    "), id="colons as in openssl"),
        pytest.param(collapsed(xxd(REQUEST)), id="collapsed xxd"),
        pytest.param(collapsed(xxd(REQUEST)).replace("...", "…"), id="collapsed xxd with ellipses"),
        pytest.param(collapsed(HEXDUMP), id="collapsed hexdump -C"),
        pytest.param(wrapped(HEXDUMP, 60), id="wrapped hexdump"),
        pytest.param(wrapped(xxd(REQUEST), 45), id="wrapped xxd"),
        pytest.param(wrapped(f"{REQUEST!r}", 70), id="wrapped Python"),
    ],
)
def test_dump_formats_are_parsed(text):
    assert [found.data for found in pasted(text)] == [REQUEST]


def byte_strings(data, line):
    """Split `data` into literals of four bytes, and put each into the template `line`."""
    return "".join(line.format(data[start : start + 4]) for start in range(0, len(data), 4))


@pytest.mark.parametrize(
    "line",
    [
        "{}\n",
        "    {}\r\n",
        "{}  # the node's id\n",
        "# id\n{}\n\n",
        "{} \\\n",
        "{} +\n",
        "+ {}\n",
        "... {}\n",
        "> {}\n",
    ],
)
@pytest.mark.parametrize("statement", ["{}", "FRAME = (\n{})"])
def test_adjacent_byte_strings(statement, line):
    text = statement.format(byte_strings(REQUEST, line))
    assert [found.data for found in pasted(text)] == [REQUEST]


@given(st.binary(min_size=16) | st.text("b'\"#,) \\\0", min_size=16).map(str.encode))
def test_pprint_of_any_bytes(data):
    assert [found.data for found in pasted(pprint.pformat(data, width=20))] == [data]


@pytest.mark.parametrize("frames", [[REQUEST, SETVOTES], {"poll": REQUEST, "votes": SETVOTES}])
def test_pprint_of_several_frames(frames):
    assert [found.data for found in pasted(pprint.pformat(frames))] == [REQUEST, SETVOTES]


@pytest.mark.parametrize("first", [REQUEST, REQUEST[:20]], ids=["complete", "truncated"])
def test_one_byte_string_per_line(first):
    found = pasted(f"{first}\nb'1'\n{SETVOTES}\n")
    assert [(each.line, each.data) for each in found] == [(1, first), (3, SETVOTES)]


GDB = {
    "x/24xb": """\
0x4020 <buf>:\t0x02\t0x00\t0x00\t0x00\t0x00\t0x00\t0x00\t0x00
0x4028 <buf+8>:\t0x18\t0x00\t0x00\t0x00\t0x00\t0x00\t0x00\t0x00
0x4030 <buf+16>:\t0x03\t0x00\t0x00\t0x00\t0xab\t0x00\t0x00\t0x00""",
    "x/6xw": """\
0x4020 <buf>:\t0x00000002\t0x00000000\t0x00000018\t0x00000000
0x4030 <buf+16>:\t0x00000003\t0x000000ab""",
    "x/3xg": """\
0x4020 <buf>:\t0x0000000000000002\t0x0000000000000018
0x4030 <buf+16>:\t0x000000ab00000003""",
    "p/x": """\
$1 = {0x2, 0x0, 0x0, 0x0, 0x0, 0x0, 0x0, 0x0, 0x18, 0x0, 0x0, 0x0, 0x0, 0x0,
  0x0, 0x0, 0x3, 0x0, 0x0, 0x0, 0xab, 0x0, 0x0, 0x0}""",
    "p/x with repeats": "$1 = {0x2, 0x0 <repeats 7 times>, 0x18, 0x0 <repeats 7 times>, 0x3, 0x0, 0x0, 0x0, "
    "0xab, 0x0, 0x0, 0x0}",
    "p": r'$2 = "\002\000\000\000\000\000\000\000\030\000\000\000\000\000\000\000'
    r'\003\000\000\000\253\000\000"',
    "p with repeats": r"""$2 = "\002", '\000' <repeats 7 times>, "\030", '\000' <repeats 7 times>, """
    r'"\003\000\000\000\253\000\000"',
}


@pytest.mark.parametrize("command", GDB)
@pytest.mark.parametrize("paste", [str, str.expandtabs])
def test_gdb_output_is_parsed(command, paste):
    text = paste(f"(gdb) {command} buf\n{GDB[command]}\n(gdb) ")
    assert [found.data for found in pasted(text)] == [votequorum.SETVOTES.encode(votes=3, nodeid=0xAB)]


@given(st.binary(min_size=1, max_size=40) | st.text("0123abc .|", min_size=1, max_size=40).map(str.encode))
def test_xxd_with_collapsed_spaces_is_parsed(data):
    assert [found.data for found in pasted(collapsed(xxd(data)))] == [data]


@pytest.mark.parametrize(
    ("row", "data"),
    [("4142 0043 ....", b"AB\0C"), ("41 42 43", b"ABC")],
    ids=["stale-text", "hex-of-same-width"],
)
def test_text_column_is_found_by_width(row, data):
    assert [found.data for found in pasted(f"00000000: {row}")] == [data]


def test_text_column_of_wrong_width_raises():
    """The row may have lost some of its bytes."""
    with pytest.raises(MessageError, match="invalid hex"):
        list(pasted("00000000: 4142 AB.C"))


def test_timestamps_and_mac_addresses_are_not_decoded():
    text = f"12:30:00\n02:42:ac:11:00:02\n{SETVOTES.hex(':')}\n"
    assert [found.data for found in pasted(text)] == [SETVOTES]


@pytest.mark.parametrize(
    ("start", "byte", "end"),
    [
        ("", "00 ", ""),
        ("", "00:", ""),
        ("{", "0x0, ", "}"),
        ("0: ", "00 ", ""),
        ('sendto(3, "', r"\x00", '"'),
    ],
)
def test_long_line_is_parsed_in_bounded_memory(start, byte, end):
    text = start + byte * 40_000 + end
    tracemalloc.start()
    try:
        [found] = pasted(text)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert found.data == bytes(40_000)
    assert peak < 8 * len(text)


def test_strace_output_is_parsed():
    """Each message gets its line number and whether it was sent or received."""
    address = f'{{sa_family=AF_UNIX, sun_path=@"{escaped(b"another text of some length")}"}}'
    text = f"""\
[pid 7] connect(3, {address}, 110) = 0
[pid 7] sendto(3, "{escaped(REQUEST)}", 296, MSG_NOSIGNAL, NULL, 0) = 296
[pid 7] sendto(4, "\\x01", 1, 0, NULL, 0) = 1
[pid 7] recvfrom(3, "{escaped(bytes(16))}", 16, MSG_PEEK, NULL, NULL) = 16
[pid 7] recvfrom(3, 0x55a67ebb7320, 8193, 0, NULL, NULL) = -1 EAGAIN (Resource temporarily unavailable)
[pid 7] <... recvmsg resumed>{{msg_name={address}, msg_iov=[{{iov_base="{escaped(bytes(24))}"}}]}}, 0) = 24
"""
    assert pasted(text) == [(2, REQUEST, False, None), (6, bytes(24), True, None)]


@pytest.mark.parametrize(
    ("form", "size"),
    [
        pytest.param("{:08x}  {}", "{:08x}", id="hexdump -C"),
        pytest.param("{:07o} {}", "{:07o}", id="od -t x1"),
        pytest.param("{:07} {}", "{:07}", id="od -A d -t x1"),
        pytest.param("{:06x} {}", "{:06x}", id="od -A x -t x1"),
    ],
)
def test_hexdump_asterisk_expands_to_repeated_rows(form, size):
    data = REQUEST[:32] + bytes(288)
    rows = [form.format(start, data[start:][:16].hex(" ")) for start in (0, 16, 32)]
    assert [found.data for found in pasted("\n".join([*rows, "*", size.format(320)]))] == [data]


def od(data, *options):
    return subprocess.check_output(["od", "-tx1", *options], input=data).decode()


@pytest.mark.parametrize("radix", ["-Ao", "-Ad", "-Ax"])
@pytest.mark.parametrize("width", ["-w4", "-w8", "-w32"])
def test_asterisk_repeats_one_row(width, radix):
    data = REQUEST + bytes(range(32)) * 4
    assert [found.data for found in pasted(od(data, width, radix))] == [data]


@pytest.mark.parametrize("radix", ["-Ao", "-Ad", "-Ax"])
@pytest.mark.parametrize(
    ("data", "width"),
    [(votequorum.GETINFO.encode(nodeid=1), "-w4"), (b"greeting" + bytes(32), "-w8")],
    ids=["first row", "second row"],
)
def test_asterisk_before_radix_is_known(data, width, radix):
    assert [found.data for found in pasted(od(data, width, radix))] == [data]


@pytest.mark.parametrize("radix", ["-Ao", "-Ad", "-Ax"])
@pytest.mark.parametrize(
    "data",
    [bytes(range(11)), bytes(range(45)), bytes(range(45)) + b"\0", bytes(range(16)) + bytes(63)],
    ids=["one row", "odd", "even", "after asterisk"],
)
def test_padding_of_last_word_is_dropped(data, radix):
    text = subprocess.check_output(["od", "-x", radix], input=data).decode()
    assert [found.data for found in pasted(text)] == [data]


@pytest.mark.parametrize("row", ["0201 0403", "01 02 03 00"], ids=["not zero", "single bytes"])
def test_extra_byte_is_not_padding(row):
    with pytest.raises(MessageError, match="final offset"):
        pasted(f"0000000 {row}\n0000003\n")


def test_asterisk_with_ambiguous_offset():
    assert od(bytes(16), "-w4", "-Ao") == od(bytes(20), "-w4", "-Ad")
    with pytest.raises(MessageError, match=r"line 3: .* is unknown; pass -v"):
        pasted(od(bytes(16), "-w4"))


def test_repeated_first_row_can_be_ambiguous():
    """Two rows of od look like four of hexdump."""
    with pytest.raises(MessageError, match="pass -v"):
        pasted(od(bytes(32)))


@pytest.mark.parametrize(("end", "size"), [("0000020", 32), ("0000030", 48), ("0000032", 32)])
def test_repeated_first_row(end, size):
    assert [found.data for found in pasted(f"0000000{' 0000' * 8}\n*\n{end}\n")] == [bytes(size)]


def test_asterisk_repeats_wrapped_row():
    data = REQUEST[:16] + bytes(range(16)) * 3
    text = od(data).replace(" 0c", "\n0c")
    assert [found.data for found in pasted(text)] == [data]


@pytest.mark.parametrize("rows", [4, 6], ids=["last", "inside"])
def test_asterisk_without_offsets(rows):
    lines = re.sub(r"(?m)^\d+", "", OD).splitlines()[:rows]
    with pytest.raises(MessageError, match=r"line 4: '\*' .* -v"):
        pasted("\n".join(lines))


def test_asterisk_in_comment_is_skipped():
    comment = "/* setvotes\n *\n */\n"
    assert [found.data for found in pasted(f"{comment}{SETVOTES.hex()}\n{comment}")] == [SETVOTES]


def test_ascii_column_is_not_parsed_as_hex():
    text = "00000000  63 61 66 65 63 61 66 65                           |cafecafe|\n00000008\n"
    assert [found.data for found in pasted(text)] == [b"cafecafe"]


CUT = f'sendto(5, "{escaped(SETVOTES[:16])}'
CALL = f'sendto(5, "{escaped(SETVOTES)}", 24, MSG_NOSIGNAL, NULL, 0) = 24'


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (HEXDUMP_OF_SETVOTES.replace("03", "O3"), "line 2: invalid hex 'O3'"),
        (HEXDUMP_OF_SETVOTES.replace("00000010  03", "0000001O  03"), "line 2: invalid hex '0000001O'"),
        (HEXDUMP_OF_SETVOTES.replace("00000010  ", "00000010 "), "line 2: the row at '00000010' has an"),
        (collapsed(xxd(SETVOTES)).replace("1800", "18O0"), "line 1: invalid hex '18O0'"),
        (SETVOTES.hex(":").replace("03", "O3"), "line 1: invalid hex 'O3'"),
        ("$8 = {0x8, 0x0, 0x0...}", "line 1: gdb truncated the output"),
        (r'$9 = "\b\000", <incomplete sequence \303>', "line 1: gdb can omit a character"),
        (r"""$5 = "\b\000Example", '\000' <repeats 249 times>...""", "line 1: gdb truncated the output"),
        (
            "$1 = {0x0 <repeats 9999999 times>,\n" * 2,
            "line 2: expanding the repeat counts would exceed the 16 MiB limit",
        ),
        (HEXDUMP_OF_SETVOTES.replace("02 00 00 00  ", "02 00 00  "), "line 3: the final offset '00000018'"),
        ("0000000 0200 00 00 00\n", "line 1: the words in '0200 00 00 00' have different lengths"),
        (xxd(SETVOTES).replace("00000010:", "00000010"), "line 2: the row at '00000010' has an"),
        (SETVOTES.hex(" ").replace("03", "O3"), "line 1: invalid hex 'O3'"),
        (SETVOTES.hex(" ").replace("03", "003"), "line 1: invalid hex '003'"),
        (
            SETVOTES.hex(" ", 8).replace(" ", "\n").replace("03", "O3"),
            "line 3: invalid hex 'O300000002000000'",
        ),
        (f"{CUT}\n{CALL}", r"line 1: unterminated or invalid string near \x00\x00"),
        (f"{wrapped(CALL, 50)}\n{CUT}", r"line 4: unterminated or invalid string near \x00\x00"),
        (CALL.replace("x03", "xO3"), r"line 1: unterminated or invalid string near \x00\xO3"),
    ],
)
def test_parse_error_includes_line_number(text, problem):
    """A typo must raise an error instead of yielding a different message."""
    with pytest.raises(MessageError) as raised:
        pasted(text)
    assert str(raised.value).startswith(problem)


def test_consecutive_dumps_are_parsed_separately():
    """A new dump begins where the offset returns to zero."""
    assert [found.data for found in pasted(HEXDUMP + HEXDUMP)] == [REQUEST, REQUEST]


def test_hexdump_with_huge_offset_does_not_exhaust_memory():
    """A `*` line repeats the previous line up to the next offset, but only within `MAX_BYTES`."""
    found = pasted("00000000  01 02 03 04 05 06 07 08\n*\nffffffffff  01 02\n")
    assert sum(len(each.data) for each in found) < MAX_BYTES


@pytest.mark.extended
@given(st.text(alphabet=st.sampled_from("0189abcfx*:|>… \\'\"\n\t,b=()sendrecv"), max_size=200) | st.text())
def test_fuzzed_text_does_not_crash(text):
    with contextlib.suppress(MessageError):
        assert all(found.data for found in pasted(text))
