"""`votequorum-ipc decode`."""

import re
import shutil

import pytest
from click.testing import CliRunner

from harness.markdown import console_examples
from harness.skipping import skip_unavailable
from tests import ROOT
from votequorum_ipc.cli.app import app
from votequorum_ipc.wire import cmap, votequorum

SETEXPECTED = votequorum.SETEXPECTED.encode(expected_votes=5)


def decode(text, *words):
    return CliRunner().invoke(app, ["decode", *words], input=text)


def headings(result):
    return [line for line in result.output.splitlines() if line and not re.match("[0-9a-f]{4}  ", line)]


def test_documented_output_is_up_to_date():
    page = (ROOT / "docs" / "protocol" / "frames.md").read_text()
    [(command, output)] = console_examples(page)
    text, service = command.removeprefix("echo ").split(" | votequorum-ipc decode ")
    assert (decode(text, service).output, decode(text, service).exit_code) == (output, 0)


def test_concatenated_messages_are_split():
    result = decode((SETEXPECTED + votequorum.TRACKSTOP.encode()).hex(), "votequorum")
    assert headings(result) == [
        "votequorum setexpected request: setexpected(expected votes 5)",
        "at 0x18: votequorum trackstop request: trackstop()",
    ]


def test_decode_tries_all_services_by_default():
    result = decode(votequorum.TRACKSTOP.encode().hex())
    assert {line.split()[0] for line in headings(result)} == {"votequorum", "cpg"}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", None])
def test_file_is_text_or_raw(tmp_path, encoding):
    """The file may be hex, with or without a byte order mark, or raw bytes."""
    path = tmp_path / "dump.txt"
    path.write_bytes(f"{SETEXPECTED.hex(' ')}\r\n".encode(encoding) if encoding else SETEXPECTED)
    result = decode("", "votequorum", str(path))
    assert result.exit_code == 0
    assert headings(result) == ["votequorum setexpected request: setexpected(expected votes 5)"]


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "latin-1"])
def test_other_encoding_is_rejected(encoding):
    result = decode(f"caf\u00e9$ od -An -tx1 message\n{SETEXPECTED.hex(' ')}\n".encode(encoding))
    assert (result.exit_code, result.stdout) == (1, "")
    assert "the input is neither UTF-8 text nor a raw message" in result.stderr


@pytest.mark.parametrize("data", [SETEXPECTED[:-4], SETEXPECTED[:8], bytes(24)])
def test_raw_input_needs_a_whole_message(data):
    result = decode(data)
    assert (result.exit_code, result.stdout) == (1, "")
    assert "the input is neither UTF-8 text nor a raw message" in result.stderr


def test_raw_input_may_end_truncated():
    result = decode(SETEXPECTED + SETEXPECTED[:-4], "votequorum")
    assert headings(result) == [
        "votequorum setexpected request: setexpected(expected votes 5)",
        "at 0x18: invalid message of 20 bytes: its header declares a size of 24 bytes",
    ]


@pytest.mark.parametrize(
    ("data", "problem"),
    [
        (SETEXPECTED + b"\1\2", "at 0x18: invalid message of 2 bytes: shorter than the 16-byte header"),
        (SETEXPECTED[:-4], "invalid message of 20 bytes: its header declares a size of 24 bytes"),
        (cmap.SET_CURRENT_MAP.encode(map=1), "invalid message of 24 bytes: "),
        (b"\x63" + SETEXPECTED[1:], "invalid message of 24 bytes: unknown id 99"),
    ],
)
def test_invalid_message_is_reported(data, problem):
    result = decode(data.hex(), "votequorum")
    assert headings(result)[-1].startswith(problem)
    assert result.exit_code == 1


def test_invalid_hex_error_is_one_line():
    result = decode(SETEXPECTED.hex(" ").replace("05", "O5"), "votequorum")
    assert (result.exit_code, result.stdout) == (1, "")
    assert result.stderr == "votequorum-ipc: line 1: invalid hex 'O5'; expected two digits per byte\n"


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (["no-such-file"], 64, "neither a service nor a readable file"),
        (["votequorm", "file"], 64, "unknown service 'votequorm'"),
        (["votequorum"], 1, "no bytes found"),
    ],
)
def test_bad_arguments_or_input_are_rejected(words, code, message):
    result = decode("hello\n", *words)
    assert result.exit_code == code
    assert message in result.output


def strace_of_request(service):
    address = f"/dev/shm/qb-1-2-3-aB4cD5/qb-{service}-request"
    escaped = "".join(f"\\x{byte:02x}" for byte in SETEXPECTED)
    return (
        f'connect(4, {{sa_family=AF_UNIX, sun_path=@"{address}"}}, 110) = 0\n'
        f'sendto(4, "{escaped}", 24, 0, NULL, 0) = 24\n'
    )


def test_unknown_service_is_named():
    result = decode(strace_of_request("shop"))
    assert (result.output, result.exit_code) == ("message of the unknown service 'shop': id 1, 24 bytes\n", 1)


@pytest.mark.parametrize(("server", "words"), [("mine-votequorum", []), ("witness", ["votequorum"])])
def test_renamed_server_is_decoded(server, words):
    result = decode(strace_of_request(server), *words)
    assert "setexpected" in headings(result)[0]
    assert result.exit_code == 0


@pytest.mark.slow
@pytest.mark.parametrize("words", [[], ["votequorum"]])
def test_strace_recipe_decodes_quorumtool(socket_daemon, words):
    if shutil.which("strace") is None:
        skip_unavailable("strace is not installed")
    page = (ROOT / "docs" / "protocol" / "frames.md").read_text()
    recipe = re.search(r"^(strace .*) \| votequorum-ipc decode$", page, re.MULTILINE)[1]
    output = socket_daemon.run(["sh", "-c", recipe.replace("COMMAND", "corosync-quorumtool -s")]).stdout

    result = decode(output, *words)
    assert result.exit_code == 0
    messages = [heading.split(": ")[1] for heading in headings(result)]
    requests = [message for message in messages if message.endswith(" request")]
    assert len(requests) == output.count("writev(") + output.count("sendto(")
    assert {"votequorum getinfo request", "quorum gettype request", "cmap get request"} <= set(requests)
    assert {
        request.replace(" request", " response") for request in requests if "track" not in request
    } <= set(messages)
