"""Tests that recordings round-trip, are readable only by their owner, and are rejected if corrupt."""

from __future__ import annotations

import contextlib
import gzip
import json
import random
import shutil
import struct
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.skipping import skip_unavailable
from votequorum_ipc._util.printing import utc_text
from votequorum_ipc.errors import MessageError, NotSupported
from votequorum_ipc.trace.capture_files import file_header, packet_record, read_packets
from votequorum_ipc.trace.messages import Client, Program, SeenCall, SeenEvent, Trouble
from votequorum_ipc.trace.recording import PacketKind, Recorder, read
from votequorum_ipc.wire import cpg, votequorum

from .recordings import VERSION_1, summary

TOOL = Program(17, "corosync-quorumtool", "corosync-quorumtool -s", "bash < sshd, login alice")


def recorded(path, *seen):
    recorder = Recorder(path)
    for each in seen:
        recorder.add(each)
    recorder.close()
    return path


@pytest.mark.parametrize("fraction", [0.0009993, 0.0009997, 0.001, 0.0010002, 0.9999997])
def test_replayed_timestamp_matches_live(tmp_path, fraction):
    at = 1_800_000_000 + fraction
    [replayed] = read(recorded(tmp_path / "kept", SeenEvent(at, Client(TOOL, "votequorum"), b"event")))
    expected = datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    assert utc_text(at) == utc_text(replayed.at) == expected


def test_records_round_trip_in_order(tmp_path):
    first, second = Client(TOOL, "votequorum"), Client(Program(18, "a" * 40), "")
    seen = [
        SeenCall(2.5, first, b"request", b"answer", 0.5),
        SeenCall(3, first, b"without an answer"),
        SeenEvent(4, first, b"event"),
        Trouble(5, second, "was refused"),
        SeenCall(6, first, b"", b"answer"),
    ]
    found = [*read(recorded(tmp_path / "file", *seen))]
    assert [type(each) for each in found] == [type(each) for each in seen]
    assert [each.at for each in found] == [each.at for each in seen]
    assert found[0].client.program == TOOL
    assert (found[0].request, found[0].answer, found[0].seconds) == (b"request", b"answer", 0.5)
    assert (found[3].client.program.name, found[3].text) == ("a" * 40, "was refused")


def editcap(source, *options, packets=()):
    if not shutil.which("editcap"):
        skip_unavailable("editcap is not installed (apt install tshark)")
    target = source.with_name("edited")
    subprocess.run(["editcap", *options, source, target, *packets], check=True)
    return target


def test_format_version_1_is_readable():
    [call] = [each for each in read(VERSION_1) if each.layout is votequorum.SETEXPECTED]
    assert call.client.program.command == "corosync-quorumtool -e 1"
    assert (votequorum.SETEXPECTED.decode(call.request).expected_votes, call.error) == (1, "")


@pytest.mark.extended
@pytest.mark.parametrize("file_format", ["pcapng", "nsecpcap", "modpcap"])
def test_file_converted_by_editcap_is_readable(tmp_path, file_format):
    path = Path(shutil.copy(VERSION_1, tmp_path))
    assert summary(read(editcap(path, "-F", file_format))) == summary(read(path))


@pytest.mark.extended
def test_capture_file_with_deleted_packets_is_readable(tmp_path):
    """After editcap removes packets, no request is paired with the response to another call."""
    client = Client(TOOL, "votequorum")
    calls = [SeenCall(n, client, b"request %d" % n, b"response %d" % n) for n in (1, 2, 3)]
    # Packet 1 describes the program.
    selected = editcap(recorded(tmp_path / "file", *calls), "-r", packets=["2", "5-7"])
    first, second, third = read(selected)
    assert (first.request, first.answer, first.answer_omitted, first.error) == (b"request 1", b"", True, "")
    assert (second.request, second.answer) == (b"", b"response 2")
    assert (third.request, third.answer) == (b"request 3", b"response 3")
    assert first.client.program == Program(17, "corosync-quorumtool")


def test_recording_separates_programs_with_same_pid(tmp_path):
    programs = [TOOL, Program(17, "python3", "python3 a.py"), Program(17, "python3", "python3 b.py")] * 2
    path = recorded(tmp_path / "file", *(SeenEvent(1, Client(one, "cpg"), b"event") for one in programs))
    assert [each.client.program for each in read(path)] == programs


def large_messages():
    client = Client(TOOL, "cpg")
    sizes = (10, 262_144 - 52 - 32, 262_144 - 52 - 31, 600_000, 10)
    payloads = [random.Random(size).randbytes(size) for size in sizes]
    return [SeenCall(1, client, cpg.MCAST.encode(guarantee=2, message=payload)) for payload in payloads]


@pytest.mark.extended
@pytest.mark.parametrize("length", [11, 12, 13, 107])
def test_long_ipc_service_name_is_not_truncated(tmp_path, length):
    events = [SeenEvent(1, Client(TOOL, "s" * length), bytes(size)) for size in (24, 300_000)]
    assert summary(read(editcap(recorded(tmp_path / "file", *events)))) == summary(events)


@pytest.mark.extended
def test_editcap_preserves_large_messages(tmp_path):
    calls = large_messages()
    path = recorded(tmp_path / "file", *calls)
    assert summary(read(path)) == summary(calls)
    assert summary(read(editcap(path))) == summary(calls)


@pytest.mark.extended
@pytest.mark.parametrize("dropped", ["2", "4"])
def test_missing_fragment_is_reported(tmp_path, dropped):
    *_, large, small = large_messages()
    trouble, call = read(editcap(recorded(tmp_path / "file", large, small), packets=[dropped]))
    assert (trouble.text, call.request) == ("part of a large message is not in this file", small.request)


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        (lambda raw: raw[:-1], "the file is truncated"),
        (lambda raw: gzip.compress(raw)[:-20], "the file is truncated"),
        (lambda raw: b"", "not a pcap or pcapng file"),
        (lambda raw: b"\x28\xb5\x2f\xfd" + raw, "compressed with zstd"),
        (lambda raw: raw[:20] + (1).to_bytes(4, sys.byteorder) + raw[24:], "the link type is 1"),
        (lambda raw: raw[:32] + b"\xff" * 4 + raw[36:], "the file is corrupt"),
        (lambda raw: raw[:40] + b"\4" + raw[41:], "unsupported format version 4"),
    ],
)
def test_invalid_file_is_rejected_with_reason(tmp_path, change, problem):
    path = recorded(tmp_path / "file", *(SeenEvent(n, Client(TOOL, "cpg"), b"event") for n in range(50)))
    path.write_bytes(change(path.read_bytes()))
    with pytest.raises(MessageError, match=f"^{path}: .*{problem}"):
        [*read(path)]


def with_packet(path, kind, payload, version=2):
    """Write a file with one packet of process 17."""
    packet = struct.pack("=BBBBI12s32s", version, kind, 0, 0, 17, b"cpg", b"tool") + payload
    path.write_bytes(file_header() + packet_record(1, packet))
    return path


@pytest.mark.parametrize("field", ["pid", "name", "command", "origin"])
@pytest.mark.parametrize("value", ["1e999", "NaN", "-1", "18", str(2**32), "null", "[]"])
def test_invalid_program_field_is_corrupt(tmp_path, field, value):
    fields = {"pid": 17, "name": "tool", "command": "", "origin": "", field: "VALUE"}
    payload = json.dumps(fields).replace('"VALUE"', value).encode()
    with pytest.raises(MessageError, match="packet 1 is truncated or corrupt"):
        [*read(with_packet(tmp_path / "file", PacketKind.PROGRAM, payload))]


@pytest.mark.parametrize(
    "payload", [b"[" * 200_000, b"9" * 5000, b"[]", b"{}", b"\xff"], ids=lambda payload: repr(payload[:2])
)
def test_invalid_program_json_is_corrupt(tmp_path, payload):
    with pytest.raises(MessageError, match="packet 1 is truncated or corrupt"):
        [*read(with_packet(tmp_path / "file", PacketKind.PROGRAM, payload))]


def test_huge_service_name_is_corrupt(tmp_path):
    """`--write` could not fit it into a packet."""
    path = with_packet(tmp_path / "file", PacketKind.EVENT, b"s" * 262_091 + b"\0event", version=3)
    with pytest.raises(MessageError, match="packet 1 is truncated or corrupt"):
        [*read(path)]


def test_missing_dpkt_suggests_cli_extra(monkeypatch):
    monkeypatch.setitem(sys.modules, "dpkt", None)
    with pytest.raises(NotSupported, match=r"requires dpkt.*\.\[cli\]"):
        [*read(VERSION_1)]


def test_existing_file_gets_mode_0600(tmp_path):
    path = tmp_path / "file"
    path.write_text("before")
    path.chmod(0o644)
    recorded(path)
    assert path.stat().st_mode & 0o777 == 0o600


def test_gzip_is_detected_by_content(tmp_path):
    path = recorded(tmp_path / "file.gz", Trouble(1, Client(TOOL, ""), "text"))
    assert [each.text for each in read(path)] == ["text"]
    path = path.rename(tmp_path / "file")
    path.write_bytes(gzip.compress(path.read_bytes()))
    assert [each.text for each in read(path)] == ["text"]


@given(st.data(), st.sampled_from([bytes, gzip.compress]))
def test_fuzzed_file_does_not_crash(tmp_path_factory, data, compressed):
    client = Client(TOOL, "votequorum")
    path = recorded(
        tmp_path_factory.mktemp("damaged") / "file.gz",
        SeenEvent(1, client, b"event"),
        Trouble(2, client, "text"),
    )
    raw = bytearray(compressed(path.read_bytes()))
    for _ in range(data.draw(st.integers(1, 4))):
        raw[data.draw(st.integers(0, len(raw) - 1))] = data.draw(st.integers(0, 255))
    path.write_bytes(raw[: data.draw(st.integers(0, len(raw)))])
    with contextlib.suppress(MessageError):
        assert all(isinstance(each, SeenCall | SeenEvent | Trouble) for each in read(path))


def keep_packets(path, numbers):
    """Filter a recording, as Wireshark would. Packet 1 describes the program."""
    kept = [packet_record(at, data) for number, at, data in read_packets(path) if number in numbers]
    path.write_bytes(file_header() + b"".join(kept))
    return path


def test_other_clients_response_is_not_paired(tmp_path):
    """Call numbers repeat after 256 calls."""
    first = SeenCall(1, Client(TOOL, "cmap"), b"request", b"response")
    other = SeenCall(1, Client(TOOL, "cfg"), b"", b"response")
    path = keep_packets(recorded(tmp_path / "file", first, *[other] * 256), [2, 259])
    assert [(call.request, call.answer) for call in read(path)] == [(b"request", b""), (b"", b"response")]


@pytest.mark.parametrize("packets", [[2], [2, 5], [2, 7]], ids=["end of file", "other kind", "other call"])
def test_unrelated_fragments_are_not_joined(tmp_path, packets):
    call = SeenCall(1, Client(TOOL, "cpg"), bytes(300_000), bytes(300_000))
    path = keep_packets(recorded(tmp_path / "file", call, call), packets)
    assert [type(each) for each in read(path)] == [Trouble] * len(packets)


def test_event_is_not_joined_to_a_fragment(tmp_path):
    events = [SeenEvent(1, Client(TOOL, "cpg"), data) for data in (bytes(300_000), b"next")]
    path = keep_packets(recorded(tmp_path / "file", *events), [2, 4])
    assert [type(each) for each in read(path)] == [Trouble, SeenEvent]


def test_empty_recording_replaces_old_file(tmp_path):
    path = recorded(tmp_path / "file", Trouble(1, Client(TOOL, ""), "text"))
    assert [*read(recorded(path))] == []


def test_unfinished_recording_is_readable(tmp_path):
    """The time of 0 marks a message from before the trace."""
    event = SeenEvent(0, Client(TOOL, "cpg"), b"event")
    with contextlib.closing(Recorder(tmp_path / "file")) as recorder:
        recorder.add(event)
        assert summary(read(tmp_path / "file")) == summary([event])
