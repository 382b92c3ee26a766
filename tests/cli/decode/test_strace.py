"""Each message in strace's output is assigned to the service of its socket."""

import pytest

from votequorum_ipc.cli.decode.pasted import pasted
from votequorum_ipc.wire import votequorum

REQUEST = votequorum.GETINFO.encode(nodeid=1)
LOG_LINE = b"<14>a line that is longer than a header"


def quoted(data):
    return '"' + "".join(f"\\x{byte:02x}" for byte in data) + '"'


def connect(fd, service):
    address = f"/dev/shm/qb-1-2-3-aB4cD5/qb-{service}-request".encode().ljust(107, b"\0")
    return f"connect({fd}, {{sa_family=AF_UNIX, sun_path=@{quoted(address)}}}, 110) = 0"


def writev(fd, *parts):
    vectors = ", ".join(f"{{iov_base={quoted(part)}, iov_len={len(part)}}}" for part in parts)
    return f"writev({fd}, [{vectors}], {len(parts)}) = {sum(map(len, parts))}"


def services(*lines):
    return [found.service for found in pasted("\n".join(lines))]


def test_writev_is_a_request():
    assert pasted(writev(4, REQUEST[:16], REQUEST[16:])) == [(1, REQUEST, False, None)]


def test_file_descriptor_can_be_reused():
    assert services(connect(4, "cmap"), writev(4, REQUEST), connect(4, "cfg"), writev(4, REQUEST)) == [
        "cmap",
        "cfg",
    ]


@pytest.mark.parametrize("prefix", ["[pid  {}] ", "{}  "])
def test_processes_have_their_own_sockets(prefix):
    first, second, thread = map(prefix.format, (7, 8, 9))
    lines = [first + connect(4, "cmap"), second + connect(4, "cfg")]
    lines += [process + writev(4, REQUEST) for process in (first, second, thread)]
    assert services(*lines) == ["cmap", "cfg", "cfg"]


@pytest.mark.parametrize(
    ("before", "after"), [("4<socket:[{}]>", "4<socket:[{}]>"), ("4<UNIX:[{}]>", '4<UNIX:[{}->9,@"\\x61"]>')]
)
def test_inode_identifies_a_socket(before, after):
    lines = [connect(before.format(1), "cmap"), connect(before.format(2), "cfg")]
    received = f"recvfrom({after.format(1)}, {quoted(REQUEST)}, 24, 0, NULL, NULL) = 24"
    assert services(*lines, received) == ["cmap"]


def test_resumed_call_keeps_its_socket():
    assert services(
        connect(4, "cmap"),
        connect(5, "cfg"),
        "[pid 7] recvfrom(4,  <unfinished ...>",
        "[pid 8] " + writev(5, REQUEST),
        f"[pid 7] <... recvfrom resumed>{quoted(REQUEST)}, 24, 0, NULL, NULL) = 24",
    ) == ["cfg", "cmap"]


def test_other_traffic_is_skipped():
    assert services(
        connect(4, "cmap"),
        writev(4, REQUEST),
        writev(1, LOG_LINE),
        "socket(AF_INET, SOCK_DGRAM, IPPROTO_IP) = 4",
        f"sendto(4, {quoted(LOG_LINE)}, 39, 0, NULL, 0) = 39",
    ) == ["cmap"]


def test_truncated_request_is_kept():
    assert services(connect(4, "cmap"), writev(4, REQUEST[:20])) == ["cmap"]


def test_truncated_address_is_ignored():
    assert services(connect(4, "cmap")[:80], writev(4, REQUEST)) == [None]


def test_bind_identifies_a_socket():
    """libqb's socket transport receives events on a socket that it binds."""
    bind = 'bind(4, {sa_family=AF_UNIX, sun_path=@"/dev/shm/qb-1-2-3-aB4cD5/qb-cmap-event"}, 110) = 0'
    assert services(bind, f"recvfrom(4, {quoted(REQUEST)}, 24, 0, NULL, NULL) = 24") == ["cmap"]


def test_resumed_connect_keeps_its_service():
    unfinished = connect(4, "cmap").replace(") = 0", " <unfinished ...>")
    assert services(unfinished, "<... connect resumed>) = 0", writev(4, REQUEST)) == ["cmap"]


@pytest.mark.parametrize(
    ("data", "expected"),
    [(LOG_LINE, []), (REQUEST + b"more", []), (REQUEST, [None])],
    ids=["text", "longer", "message"],
)
def test_unknown_socket_needs_exact_size(data, expected):
    opened = 'connect(4, {sa_family=AF_UNIX, sun_path="/dev/log"}, 110) = 0'
    assert services(opened, writev(4, data)) == expected
