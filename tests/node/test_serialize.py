"""`as_dict` turns every value of the library into strict JSON."""

import dataclasses
import ipaddress
import json
import math

import pytest

import votequorum_ipc as vq
from tests.cli.command import run_cli
from votequorum_ipc import as_dict, blocking
from votequorum_ipc.qdevice import View
from votequorum_ipc.testing import simulated_cluster_in_thread

RING = vq.RingId(1, 164)
RING_JSON = {"text": "1.a4", "nodeid": 1, "seq": 164}
PROCESS = vq.CpgAddress(2, 77)


def through_json(value):
    """Encode as strictly as Starlette does, and decode again."""
    data = as_dict(value)
    decoded = json.loads(json.dumps(data, allow_nan=False, ensure_ascii=False).encode())
    assert decoded == data
    return decoded


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (RING, RING_JSON),
        (vq.QuorumState.NOT_QUORATE, "NOT_QUORATE"),
        (vq.InfoFlags(0x10003), ["TWONODE", "QUORATE", "0x10000"]),
        ({"a": b"\0\xff", "b": -math.inf, "c": "n\udcff"}, {"a": "00ff", "b": "-inf", "c": "n\\udcff"}),
        ([ipaddress.ip_address("::1"), None, True], ["::1", None, True]),
        ([vq.NotExist("gone")], [{"code": "NOT_EXIST", "number": 12, "message": "gone"}]),
        (vq.TypedValue(vq.ValueType.UINT8, 3), {"type": "u8", "value": 3}),
        (vq.RingStatus("192.0.2.1", "OK"), {"interface_name": "192.0.2.1", "status": "OK"}),
        (vq.Connected(), {"event": "connected"}),
        (vq.QuorumChanged(False), {"event": "quorum", "quorate": False}),
        (
            vq.MembershipChanged(RING, (1,), (), (2,)),
            {"event": "membership", "ring_id": RING_JSON, "members": [1], "joined": [], "left": [2]},
        ),
        (
            vq.QuorumNotification(0, True, (vq.Node(2, vq.NodeState.DEAD),)),
            {"context": 0, "quorate": True, "nodes": [{"nodeid": 2, "state": "DEAD"}]},
        ),
        (
            vq.KeyChange(9, "k", vq.TrackType.MODIFY, 1, 2, vq.ValueType.UINT32),
            {"event": "modify", "key": "k", "type": "u32", "value": 2, "old": 1},
        ),
        (
            vq.CpgMessage("g", PROCESS, b"hi"),
            {"group": "g", "sender": {"node_id": 2, "pid": 77}, "message": "6869"},
        ),
        (
            vq.CpgConfchg("g", (), {}, {PROCESS: vq.CpgReason.PROCDOWN}),
            {
                "group": "g",
                "members": [],
                "joined": [],
                "left": [{"node_id": 2, "pid": 77, "reason": "PROCDOWN"}],
            },
        ),
    ],
)
def test_values_and_events_convert_to_json(value, expected):
    assert through_json(value) == expected


@pytest.mark.parametrize("value", [object(), vq.QuorumView, {1, 2}])
def test_unsupported_type_raises_type_error(value):
    with pytest.raises(TypeError, match="cannot convert a value of type"):
        as_dict(value)


def test_as_dict_matches_json_output_of_cli():
    """The keys are the field names of the results."""
    with simulated_cluster_in_thread(3) as cluster:
        address = cluster.address(1)
        with blocking.Votequorum.initialize(address=address) as votequorum:
            info = through_json(votequorum.getinfo())
        with blocking.Cfg.initialize(address=address) as cfg:
            node = through_json(cfg.node_status_get(2))
        status = through_json(blocking.cluster_status(address))
        printed = json.loads(run_cli("status", "--json", "--address", address).stdout)
    assert (info["node_state"], info["total_votes"], info["flags"]) == ("MEMBER", 3, ["QUORATE"])
    assert info["quorate"] is True
    assert node["link_status"][0]["connected"] is True
    assert status.items() <= printed.items()
    assert printed.keys() - status.keys() == {"time", "links", "remarks", "totem", "scheduling_misses"}


def test_json_keys_are_the_same_in_every_state():
    with (
        simulated_cluster_in_thread(3) as cluster,
        blocking.watch_quorum(cluster.address(1), patience=30) as watcher,
    ):
        quorate = through_json(watcher.current())
        cluster.kill(2, 3)
        minority = through_json(watcher.current())
        cluster.kill(1)
        unknown = through_json(watcher.current())
    assert quorate.keys() == minority.keys() == unknown.keys()
    assert (quorate["state"], quorate["quorate"], quorate["reason"]) == ("QUORATE", True, None)
    assert (minority["state"], minority["quorate"]) == ("NOT_QUORATE", False)
    assert {"event": "quorum", "quorate": False} in minority["changes"]
    assert (unknown["state"], unknown["quorate"], unknown["status"]) == ("UNKNOWN", None, None)
    assert unknown["error"]["code"] == "LIBRARY"


@pytest.mark.parametrize(("key", "text"), [(PROCESS, "2:77"), (RING, "1.a4")])
def test_compound_key_becomes_string(key, text):
    assert through_json({key: vq.CpgReason.JOIN}) == {text: "JOIN"}


def test_private_fields_are_omitted():
    view = View(vq.RingId(1, 4), (1,), 1, True, 3, 2, 0.0)
    assert [key for key in as_dict(view) if key.startswith("_")] == []


def test_foreign_dataclass_keeps_all_fields():
    @dataclasses.dataclass
    class Document:
        _id: str

    assert as_dict(Document("n1")) == {"_id": "n1"}
