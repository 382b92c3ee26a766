"""The rules for values in protocol_specs/, as assertions. They share no code with the strategies."""

import ipaddress
import re
import socket
import struct

OK = 1
ERRORS = {*range(2, 29), 30, 100}
STRING, BINARY = 11, 12
NUMBER_SIZES = {1: 1, 2: 1, 3: 2, 4: 2, 5: 4, 6: 4, 7: 8, 8: 8, 9: 4, 10: 8}

RANGES = {
    "connection_type": range(2),
    "quorate": range(2),
    "quorum_type": range(2),
    "state": range(1, 4),
    "quorum": range(256),
    "model": range(2),
    "map": range(2),
    "track_type": range(16),
    "version": [1],
    "reachable": range(2),
    "remote": range(2),
    "external": range(2),
    "guarantee": range(4),
    "iteration_type": range(1, 4),
    "local_nodeid": range(1, 2**32),
}
FLAGS = {
    "getinfo response": range(2048),
    "tryshutdown request": range(3),
    "testshutdown event": range(2),
    "join request": range(2),
}
ERROR_SIZES = {
    "get response": 40,
    "get_node_addrs response": 32,
    "nodestatusget response": 32,
    "qdevice_get_extra_info response": 32,
}


def check(service, message, fields, size):
    """Raise `AssertionError` or `ValueError` unless the specification allows a message."""
    error = fields.get("error", OK)
    if service == "setup" and "error" in fields:
        assert -4096 < error <= 0
    elif message.endswith("event"):
        assert error == OK or (message, error) == ("testshutdown event", 5)
    elif error != OK:
        assert error in ERRORS
        assert size == ERROR_SIZES.get(message, size)
        return

    for name in fields.keys() & RANGES.keys():
        assert fields[name] in RANGES[name], name
    if "flags" in fields:
        assert fields["flags"] in FLAGS[message]
    if "track_flags" in fields and service != "cfg":
        assert fields["track_flags"] < 8
    if "key_name" in fields:
        assert re.fullmatch(r"[\w./:-]+", fields["key_name"], re.ASCII)
        is_prefix = fields.get("track_type", 0) & 8
        assert is_prefix or len(fields["key_name"]) >= 3
    for name in fields.keys() & {"name", "oldname", "newname"}:
        assert fields[name]
    if message in CHECKS:
        arguments = {"kind" if name == "type" else name: value for name, value in fields.items()}
        CHECKS[message](**arguments)


def members(*lists):
    for nodeids in lists:
        assert 0 not in nodeids
        assert len(set(nodeids)) == len(nodeids)


def connection(error, connection_type, request, response, event, **_):
    if error == 0:
        assert request
        assert response
        assert bool(event) == (connection_type == 1)


def node_table(node_list, **_):
    nodes = node_list[:-1] if node_list[-1:] == ((0, 0),) else node_list
    members([nodeid for nodeid, _ in nodes])
    assert all(1 <= state <= 3 for _, state in nodes)


def node_changes(member_list, joined_list, left_list, **_):
    members(member_list, joined_list, left_list)
    assert set(left_list) & set(member_list) <= set(joined_list) <= set(member_list)


def length_of_value(kind, value_len, **_):
    if kind in NUMBER_SIZES:
        assert value_len == NUMBER_SIZES[kind]
    else:
        assert kind == BINARY or (kind == STRING and value_len > 0)
        assert value_len <= 16384


def stored_value(kind, value):
    length_of_value(kind, len(value))
    if kind == STRING:
        assert value.index(0) == len(value) - 1


def set_value(kind, value, **_):
    if kind == STRING and not value.endswith(b"\0"):
        value += b"\0"
    stored_value(kind, value)


def get_value(kind, value_len, value, **_):
    length_of_value(kind, value_len)
    if value:
        assert value_len <= len(value)
        stored_value(kind, value[:value_len])
        assert not any(value[value_len:])


def key_change(event, new_value_type, new_value, old_value_type, old_value, **_):
    assert event in (1, 2, 4)
    for absent_in, pair in [(1, (new_value_type, new_value)), (4, (old_value_type, old_value))]:
        if event == absent_in:
            assert pair == (0, b"")
        else:
            stored_value(*pair)


def c_string(raw):
    return raw[: raw.index(0)].decode()


def interfaces(interface_count, interfaces, **_):
    assert interface_count <= 16
    for index in range(interface_count):
        number, address = c_string(interfaces[128 * index :][:128]).split(" ")
        assert number.isdigit()
        ipaddress.ip_address(address)
        assert c_string(interfaces[2048 + 512 * index :][:512])


def addresses(family, num_addrs, addrs, **_):
    assert len(addrs) % 16 == 0
    assert 16 <= 16 * num_addrs <= len(addrs)
    assert family == (socket.AF_INET6 if any(addrs[4:16]) else socket.AF_INET)


def links_of(link_status):
    return list(struct.iter_unpack("=BBBxI256s256s", link_status))


def node_status(reachable, onwire_min, onwire_ver, onwire_max, link_status, **_):
    assert onwire_min <= onwire_ver <= onwire_max
    links = links_of(link_status)
    assert reachable == any(connected for _, connected, *_ in links)
    for enabled, connected, dynconnected, _, source, destination in links:
        assert max(connected, dynconnected) <= enabled <= 1
        if enabled:
            ipaddress.ip_address(c_string(source))
            ipaddress.ip_address(c_string(destination) or "::1")


def kill_request(reason_length, reason, **_):
    assert reason_length - len(reason.encode(errors="surrogateescape")) in (0, 1)


def processes(entries, reasons=None):
    assert all(nodeid and (reasons is None or reason in reasons) for nodeid, _, reason in entries)
    distinct = {(nodeid, pid) for nodeid, pid, _ in entries}
    assert len(distinct) == len(entries)
    return distinct


def group_change(member_list, left_list, joined_list, **_):
    current = processes(member_list, [0])
    assert processes(joined_list, [1, 4]) <= current
    assert not processes(left_list, [2, 3, 5]) & current


def membership(member_count, member_list, **_):
    assert member_count <= 384
    processes(list(struct.iter_unpack("=I4xI4xI4x", member_list))[:member_count])


def iteration(iteration_type, group_name):
    if iteration_type == 2:
        assert struct.unpack_from("=I", group_name)[0] <= 128


def fragment(kind, msglen, message, **_):
    assert kind in (1, 2, 3)
    assert len(message) < msglen


CHECKS = {
    "connection response": connection,
    "quorum_notification event": node_table,
    "nodelist_notification event": lambda node_list, **_: members(node_list),
    "notification event": lambda view_list, **_: members(view_list),
    "v1_quorum_notification event": lambda view_list, **_: members(view_list),
    "v1_nodelist_notification event": node_changes,
    "set request": set_value,
    "get response": get_value,
    "iter_next response": length_of_value,
    "notify_callback event": key_change,
    "ringstatusget response": interfaces,
    "get_node_addrs response": addresses,
    "nodestatusget response": node_status,
    "killnode request": kill_request,
    "confchg_callback event": group_change,
    "totem_confchg_callback event": lambda member_list, **_: members(member_list),
    "membership response": membership,
    "iteration_initialize request": iteration,
    "partial_mcast request": fragment,
    "partial_deliver_callback event": fragment,
}
