"""Parses plain hex and hex dumps.

We detect the format of each line separately. The offsets tell us where a new dump starts, and how many rows a
`*` stands for.
"""

from __future__ import annotations

import re
import string
from typing import Final, NamedTuple

from .extracted import GDB_TRUNCATED, Pasted, RepeatBudget, iter_lines, line_error

_HEXDUMP_ROW_SIZE: Final = 16
_MAX_ROW_LENGTH: Final = 2048
"""Maximum length of a hex dump row, including its offset and text column.

This is enough for the longest rows that xxd prints, which show 256 bytes.
"""

_QUOTE_MARKS: Final = re.compile(r"(?:[\s>]+|\| ){0,100}")
_ARRAY_START: Final = re.compile(r"[^|:]*\{\s*(?=0x)")

# Matches rows from xxd, tcpdump and gdb, such as "00000010: 0300 0000" or "0x4030 <buf+16>: 0x03 0x00".
_OFFSET_WITH_COLON: Final = re.compile(r"(?:0x)?([0-9a-f]+)(?: <.{1,500}>)?:\s+", re.IGNORECASE)
# Matches rows from `hexdump -C`, Wireshark and `Layout.dump`, such as "00000010  03 00 00 00".
_CANONICAL_ROW: Final = re.compile(
    r"([0-9a-f]{4,16})(?:\s{20}|\s{2,}(\S{1,3}(?:\s{1,3}\S{1,4}){0,15})(?!\S))", re.IGNORECASE
)
# Matches rows from od and plain hexdump, such as "0000020 0003 0000".
_OD_ROW: Final = re.compile(r"([0-9a-f]{6,7})\s(\S{1,5}(?:\s\S{1,5}){0,1000})(?!\S)", re.IGNORECASE)
# Matches od's octal and decimal offsets, and many of plain hexdump's. od's hex offsets have six digits.
_OD_OFFSET: Final = re.compile(r"[0-9]{7}")
# Matches any of the above rows with a text column, after a web page has collapsed its whitespace.
_COLLAPSED_ROW: Final = re.compile(r"(?:0x)?([0-9a-f]{4,16}):?\s(\S+(?:\s\S+)+)", re.IGNORECASE)
# hexdump and od end their output with a line that contains only the total size.
_FINAL_OFFSET: Final = re.compile(r"([0-9a-f]{6,8})(?:\s|$)", re.IGNORECASE)
# Matches the line that `Layout.dump` prints when it omits bytes, such as "0018  … 247 unused bytes".
_OMITTED_BYTES: Final = re.compile(r"([0-9a-f]{4,})\s+… (\d{1,8}) ")
# Matches "02:00:00:00:...". We require eight bytes so that we don't match timestamps or MAC addresses.
_DELIMITED_START: Final = re.compile(r"(?:\w{1,3}[:-]){7}\w")
_DELIMITED_REST: Final = re.compile(r":?[0-9a-f]{2}(?:[:-][0-9a-f]{2}){0,6}:?", re.IGNORECASE)

_COLUMN: Final = re.compile(r"(.*?)(?:\s{2,}|[|>]|$)")
_WORD: Final = re.compile(r"([^\s,]+)(?: <repeats (\d{1,10}) times>)?")

_DELIMITERS_TO_SPACES: Final = str.maketrans(":-", "  ")
_DELETE_DIGITS: Final = str.maketrans("", "", string.digits)
_DELETE_HEX_SYNTAX: Final = str.maketrans("", "", string.hexdigits + string.whitespace + "xX,;}")


class _Row(NamedTuple):
    offset: str
    """The offset as a string, or "" if the line has none. An offset that starts with "0x" is always hex."""
    data: bytes
    word_size: int = 1


def parse_dumps(text: str) -> list[Pasted]:
    """Return the bytes of each hex dump in `text`."""
    parser = _DumpParser()
    for number, line in enumerate(iter_lines(text), 1):
        if line:
            parser.feed(line, number)
    return [Pasted(number, bytes(data)) for number, data in parser.dumps.items()]


class _DumpParser:
    def __init__(self) -> None:
        self.dumps: dict[int, bytearray] = {}
        """Each dump's data, keyed by the line number where the dump starts."""
        self._data = bytearray()
        self._first_offset = 0
        self._base: int | None = None
        """The base that the offsets are written in, or None if we aren't in a dump that has offsets."""
        self._row_offset = ""
        """The offset of the latest row, as it was written."""
        self._row_start = 0
        """Where that row starts in `_data`. A wrapped row continues on lines without an offset."""
        self._word_size = 1
        """How many bytes each number in that row holds. Plain hexdump and `od -x` print two."""
        self._repeat_size = 0
        """The size of the row to repeat if the previous line was `*`, and otherwise 0."""
        self._is_delimited = False
        """Whether the previous line had colons or dashes between its bytes."""
        self._is_plain_hex = False
        """Whether the previous line had bytes, and belonged to a dump without offsets."""
        self._number = 0
        self._budget = RepeatBudget()

    def feed(self, line: str, number: int) -> None:
        self._number = number
        line = _strip_prefixes(line)
        if line == "*":
            if self._is_plain_hex:
                raise line_error(
                    number,
                    "'*' hides an unknown number of repeated rows; pass -v to od or hexdump",
                )
            self._repeat_size = len(self._data) - self._row_start
            return
        row = self._parse_row(line)
        is_final_offset = bool(row.offset) and row.offset == line
        if is_final_offset:
            self._drop_padding(row.offset)
        if row.offset:
            self._seek(row.offset, is_final=is_final_offset)
            self._row_offset = row.offset
            self._row_start = len(self._data)
            self._word_size = row.word_size
        if row.data and not self._data:
            self.dumps[number] = self._data
        self._data += row.data
        self._is_plain_hex = bool(row.data) and self._base is None
        self._repeat_size = 0
        if is_final_offset:
            self._start_dump(0)
            self._base = None

    def _start_dump(self, offset: int) -> None:
        self._data = bytearray()
        self._first_offset = offset
        self._row_start = 0

    def _drop_padding(self, final_offset: str) -> None:
        """Remove the zero that completes the last two-byte word if the dump has an odd size."""
        if self._word_size != 2 or not self._data.endswith(b"\0"):
            return
        unpadded_end = self._first_offset + len(self._data) - 1
        if _parse_offset(final_offset, _guess_base(final_offset, unpadded_end)) == unpadded_end:
            del self._data[-1]

    def _seek(self, digits: str, *, is_final: bool) -> None:
        """Advance to the offset of a row.

        If the previous row was `*`, fill the gap with repeated rows. Any other gap starts a new dump, unless
        this is the dump's final offset, in which case we raise `MessageError`.
        """
        expected = self._first_offset + len(self._data)
        size = self._repeat_size
        if not size or self._base is None:
            self._base = _guess_base(digits, expected)
        elif _OD_OFFSET.fullmatch(digits):
            self._base = self._od_base(digits) or self._base
        gap = _parse_offset(digits, self._base) - expected
        if gap == 0:
            return
        if size and 0 < gap <= self._budget.remaining and gap % size == 0:
            self._data += self._budget.repeat(bytes(self._data[-size:]), gap // size, self._number)
        elif is_final:
            raise line_error(self._number, f"the final offset {digits!r} does not match the size of the dump")
        else:
            self._start_dump(expected + gap)

    def _od_base(self, digits: str) -> int | None:
        """Return the base in which the offset after a `*` skips a whole number of rows, if any.

        The offsets before the `*` can be too small to reveal their base.
        """
        bases = (8, 10, 16) if self._repeat_size == _HEXDUMP_ROW_SIZE else (8, 10)
        start = self._first_offset + self._row_start
        base_by_distance = {}
        for base in bases:
            if _parse_offset(self._row_offset, base) != start:
                continue
            distance = _parse_offset(digits, base) - start
            if distance > self._repeat_size and distance % self._repeat_size == 0:
                base_by_distance[distance] = base
        if len(base_by_distance) > 1:
            raise line_error(
                self._number, f"the base of the offset {digits!r} is unknown; pass -v to od or hexdump"
            )
        return next(iter(base_by_distance.values()), None)

    def _parse_row(self, line: str) -> _Row:
        continues_delimited = self._is_delimited and _DELIMITED_REST.fullmatch(line)
        self._is_delimited = bool(continues_delimited or _DELIMITED_START.match(line))
        if self._is_delimited:
            return _Row("", self._parse_words(line.translate(_DELIMITERS_TO_SPACES), must_be_hex=True))

        omitted = _OMITTED_BYTES.match(line)
        if omitted:
            return _Row(omitted[1], self._budget.repeat(b"\0", int(omitted[2]), self._number))
        row = _parse_collapsed_row(line) or self._parse_hex_offset_row(line) or self._parse_od_row(line)
        if row:
            return row
        final_offset = _FINAL_OFFSET.match(line)
        if final_offset and self._base is not None:
            if final_offset[1] != line:
                raise line_error(self._number, f"the row at {final_offset[1]!r} has an unexpected format")
            return _Row(line, b"")
        return _Row("", self._parse_plain_hex(line))

    def _parse_hex_offset_row(self, line: str) -> _Row | None:
        in_dump = self._base is not None
        if match := _OFFSET_WITH_COLON.match(line):
            rest = line[match.end() :]
            if rest.startswith("0x"):
                data = self._parse_words(rest, must_be_hex=in_dump, little_endian=True)
            else:
                hex_column = re.split(r"\s{2}", rest, maxsplit=1)[0]
                data = self._parse_words(hex_column, must_be_hex=in_dump or len(match[1]) == len("00000000"))
        elif match := _CANONICAL_ROW.match(line):
            data = self._parse_words(match[2] or "", must_be_hex=in_dump)
        else:
            return None
        if not data and not in_dump:
            return _Row("", b"")
        return _Row(f"0x{match[1]}", data)

    def _parse_od_row(self, line: str) -> _Row | None:
        match = _OD_ROW.match(line)
        if not match:
            return None
        offset, words = match.groups()
        data = self._parse_words(words, must_be_hex=self._base is not None, little_endian=True)
        if not data:
            return _Row("", b"")
        if len({len(word) for word in words.split()}) > 1:
            raise line_error(self._number, f"the words in {words!r} have different lengths")
        return _Row(offset, data, len(data) // len(words.split()))

    def _parse_plain_hex(self, line: str) -> bytes:
        """Parse a line of hex that has no offset column. Stop at the first column that isn't hex."""
        if line.startswith("0x") and "<repeats" in line:
            return self._parse_words(line, must_be_hex=True)
        data = bytearray()
        for column in _COLUMN.finditer(line):
            column_data = self._parse_words(column[1])
            if not column_data:
                break
            data += column_data
        return bytes(data)

    def _parse_words(self, text: str, *, must_be_hex: bool = False, little_endian: bool = False) -> bytes:
        """Parse hex words that are separated by whitespace or commas. Return b"" if `text` is not hex.

        Args:
            text: The words.
            must_be_hex: Raise `MessageError` for any invalid word. Otherwise, raise only if the text is
                mostly digits, which suggests a typo.
            little_endian: Treat each word as a little-endian number rather than as a sequence of bytes.
        """
        if not little_endian:
            data = _from_hex(text)
            if data is not None:
                return data
        result = bytearray()
        for match in _WORD.finditer(text):
            word, repeats = match.groups()
            data = _parse_word(word)
            if data is None:
                if word.endswith("...}"):
                    raise line_error(self._number, GDB_TRUNCATED)
                if must_be_hex or _is_mostly_digits(text):
                    raise line_error(self._number, f"invalid hex {word[:40]!r}; expected two digits per byte")
                return b""
            if little_endian:
                data = data[::-1]
            if repeats:
                data = self._budget.repeat(data, int(repeats), self._number)
            result += data
        return bytes(result)


def _strip_prefixes(line: str) -> str:
    """Remove email quoting, indentation and the start of an array, such as `char m[] = {` or `$1 = {`."""
    for pattern in (_QUOTE_MARKS, _ARRAY_START):
        prefix = pattern.match(line)
        if prefix:
            line = line[prefix.end() :]
    return line.rstrip()


def _parse_collapsed_row(line: str) -> _Row | None:
    """Parse a row in which only a single space separates the hex column from the text column.

    The text column can look like hex too. To find where it starts, we look for the point where the rest of
    the line matches the bytes that we've parsed so far.
    """
    if len(line) > _MAX_ROW_LENGTH:
        return None
    match = _COLLAPSED_ROW.fullmatch(line.replace("…", "..."))
    if not match:
        return None
    words = match[2].split()
    data = b""
    for count, word in enumerate(words[:-1], 1):
        word_data = _from_hex(word)
        if word_data is None:
            break
        data += word_data
        if _is_text_column(words[count:], data):
            return _Row(f"0x{match[1]}", data)
    return None


def _is_text_column(words: list[str], data: bytes) -> bool:
    text = "".join(words)
    expected = re.sub(rb"[^ -~]", b".", data).decode().replace(" ", "")
    if text in (expected, f"|{expected}|"):
        return True
    # Also accept a text column of the expected width, in case the bytes were edited after the dump was made.
    return len(words) == 1 and len(text) == len(data) and "." in text


def _parse_word(word: str) -> bytes | None:
    digits = word.rstrip("};")
    if len(digits) > 2 and digits.startswith(("0x", "0X")):
        digits = digits[2:].zfill(2)  # gdb omits leading zeros.
    return _from_hex(digits)


def _from_hex(text: str) -> bytes | None:
    try:
        return bytes.fromhex(text)
    except ValueError:
        return None


def _is_mostly_digits(text: str) -> bool:
    """Return whether `text` looks like hex with a typo rather than like ordinary text.

    The first word must contain a digit, and there must be more than four times as many digits as non-hex
    characters.
    """
    if not re.match(r"[^\s\d]*\d", text):
        return False
    digit_count = len(text) - len(text.translate(_DELETE_DIGITS))
    other_count = len(text.translate(_DELETE_HEX_SYNTAX))
    return digit_count > 4 * other_count


def _guess_base(digits: str, expected: int) -> int:
    """Guess the radix of an offset by comparing it with `expected`.

    Offsets are usually in hex, but od can also print them in octal or decimal.
    """
    for base in (16, 8, 10):
        if _parse_offset(digits, base) == expected:
            return base
    return 16


def _parse_offset(digits: str, base: int) -> int:
    """Return the offset, or -1 if it is not a number in this base."""
    try:
        return int(digits, base)
    except ValueError:
        return -1
