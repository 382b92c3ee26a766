"""`votequorum-ipc decode`: decode the messages in a hex dump, or in the output of gdb or strace."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import click

from ..._addresses import KNOWN_SERVICES
from ..._describe import describe, describe_opaque
from ...errors import MessageError
from ...wire import identify, message_id
from ..common import FAILED, exit_with_error, printable
from .extracted import MAX_BYTES, Pasted, declared_size
from .pasted import pasted

_HEADER_SIZE: Final = 16


class _Explanation(NamedTuple):
    text: str
    is_valid: bool


@click.command("decode")
@click.argument("arguments", metavar="[SERVICE] [FILE]", nargs=-1)
def command(arguments: tuple[str, ...]) -> None:
    """Decode messages in hex dumps or gdb/strace output.

    Reads up to 16 MiB from FILE or standard input. The input can be raw messages, or UTF-8 text with plain
    hex, a hex dump, or the output of gdb or `strace -xx`.

    SERVICE is votequorum, quorum, cmap, cfg or cpg. If you omit SERVICE, each message is tried against all
    services, and every valid interpretation is shown. If strace's output shows that a message belongs to one
    of these services, that service is used instead. A message of any other service is decoded only if you
    give SERVICE.

    Exit status: 0 if all messages were decoded, 1 otherwise.
    """
    services, file = _parse_arguments(arguments)
    try:
        sequences = _extract_bytes(_read_input(file))
    except MessageError as error:
        exit_with_error(str(error))
    if not sequences:
        exit_with_error("no bytes found; expected hex, a hex dump, or the output of gdb's x/xb or strace -xx")
    all_valid = True
    for number, explanation in enumerate(_explain_all(services, sequences)):
        if number > 0:
            click.echo()
        click.echo(explanation.text)
        all_valid = all_valid and explanation.is_valid
    if not all_valid:
        sys.exit(FAILED)


def _parse_arguments(arguments: Sequence[str]) -> tuple[Sequence[str], str]:
    """Return the services to try and the name of the input file ("-" for stdin)."""
    services: Sequence[str] = KNOWN_SERVICES
    files = list(arguments)
    if files and files[0] in KNOWN_SERVICES:
        services = [files.pop(0)]
    elif len(files) > 1:
        raise click.UsageError(f"unknown service {files[0]!r}; choose from {', '.join(KNOWN_SERVICES)}")
    if len(files) > 1:
        raise click.UsageError(f"unexpected extra argument {files[1]!r}")
    return services, files[0] if files else "-"


def _read_input(file: str) -> bytes:
    if file == "-":
        raw = sys.stdin.buffer.read(MAX_BYTES + 1)
    else:
        try:
            with Path(file).open("rb") as stream:
                raw = stream.read(MAX_BYTES + 1)
        except OSError as error:
            message = f"{file!r} is neither a service nor a readable file: {error.strerror}"
            raise click.UsageError(message) from None
    if len(raw) > MAX_BYTES:
        exit_with_error(f"the input exceeds {MAX_BYTES >> 20} MiB; split it into smaller parts")
    return raw


def _extract_bytes(raw: bytes) -> list[Pasted]:
    """Extract the message bytes from the input, which is either text or raw messages.

    Raises:
        MessageError: If the input is neither, or if the text is malformed.
    """
    problem = "the input is neither UTF-8 text nor a raw message"
    if b"\0" in raw[:_HEADER_SIZE]:  # Every header has NULs, and text has none.
        if not _HEADER_SIZE <= declared_size(raw) <= len(raw):
            raise MessageError(f"{problem}: it has NULs, but doesn't start with a complete message")
        return [Pasted(1, raw)]
    try:
        text = raw.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise MessageError(f"{problem}: line {line} has invalid UTF-8") from None
    return pasted(text)


def _split_messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and bytes of each message.

    If a header has an invalid size, we cannot find the next message, so we yield all the remaining bytes.
    """
    start = 0
    while start < len(data):
        size = declared_size(data[start : start + _HEADER_SIZE])
        remaining = len(data) - start
        if not _HEADER_SIZE <= size <= remaining:
            size = remaining
        yield start, data[start : start + size]
        start += size


def _explain_all(services: Sequence[str], sequences: Sequence[Pasted]) -> Iterator[_Explanation]:
    is_service_named = len(services) == 1
    for sequence in sequences:
        for offset, message in _split_messages(sequence.data):
            location = ""
            if len(sequences) > 1:
                location += f"line {sequence.line}: "
            if offset:
                location += f"at {offset:#x}: "
            if sequence.service in KNOWN_SERVICES:
                candidates: Sequence[str] = [sequence.service]
            elif sequence.service is None or is_service_named:
                candidates = services
            else:
                text = f"message of the unknown service {sequence.service!r}: {describe_opaque(message)}"
                yield _Explanation(location + text, is_valid=False)
                continue
            try:
                for text in _interpretations(candidates, message, sequence.from_server):
                    yield _Explanation(location + text, is_valid=True)
            except MessageError as error:
                text = f"invalid message of {len(message)} bytes: {printable(str(error))}"
                yield _Explanation(location + text, is_valid=False)


def _interpretations(services: Sequence[str], message: bytes, from_server: bool | None) -> list[str]:
    """Try each service and direction, and return an annotated dump for every one that fits `message`.

    Raises:
        MessageError: If the message is not valid for any of the services.
    """
    if len(message) < _HEADER_SIZE:
        raise MessageError(f"shorter than the {_HEADER_SIZE}-byte header")
    if declared_size(message) != len(message):
        raise MessageError(f"its header declares a size of {declared_size(message)} bytes")

    directions = [False, True] if from_server is None else [from_server]
    last_error = MessageError(f"unknown id {message_id(message)}")
    texts = []
    for direction in directions:
        for service in services:
            try:
                layout = identify(service, message, direction)
            except MessageError:
                continue
            try:
                texts.append(f"{service} {layout}: {describe(layout, message)}\n{layout.dump(message)}")
            except MessageError as error:
                last_error = error
    if not texts:
        raise last_error
    return texts
