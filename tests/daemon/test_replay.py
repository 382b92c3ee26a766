"""Replays traffic recorded from corosync's tools and Pacemaker, and checks that our daemon responds alike."""

from __future__ import annotations

import collections
from collections.abc import Iterator
from typing import Any

import pytest
import trio

from protocol_specs.conversations import CONFIG, conversation, names
from tests.against_corosync.simulator import as_model
from votequorum_ipc.ipc import connect
from votequorum_ipc.testing import simulated_cluster
from votequorum_ipc.trace.messages import Client, SeenCall, SeenEvent
from votequorum_ipc.wire import Kind, reply_error
from votequorum_ipc.wire.cfg import LINK_STATUS

NOT_SIMULATED = "logging."
"""The prefix of the corosync.conf section that we don't simulate."""


def fields_of(client: Client, kind: Kind, raw: bytes) -> dict[str, Any]:
    """The fields of a message, or its error."""
    if kind is Kind.RESPONSE and reply_error(raw) != 1:
        return {"error": reply_error(raw)}
    layout = client.layout(kind, raw)
    fields = layout.decode(raw)._asdict()
    if "link_status" in fields:  # padding and disabled links contain uninitialized data
        link = LINK_STATUS.parse(fields["link_status"][: LINK_STATUS.sizeof()])
        fields["link_status"] = {name: value for name, value in link.items() if name != "_io"}
    return {"message": layout.name, **fields}


class Replay:
    """Replays a recorded conversation against a simulated node."""

    def __init__(self, name: str) -> None:
        self.seen = conversation(name)
        self.handles: dict[int, int] = {}
        """Maps the iterator and tracker handles in the recording to the simulated node's handles."""

    async def differences(self) -> list[Any]:
        found = []
        told = collections.defaultdict(list)
        connections = {}
        async with simulated_cluster(config=as_model(CONFIG)) as cluster:
            for each in self.seen:
                client = each.client
                if isinstance(each, SeenEvent):
                    told[client].append(fields_of(client, Kind.EVENT, each.data))
                if not isinstance(each, SeenCall):
                    continue
                if client not in connections:
                    address = cluster.address(1)
                    connections[client] = await connect(client.service, address=address, max_msg_size=1 << 20)
                request = self.translated(each)
                if not each.layout.is_answered:
                    await connections[client].send(request)
                    continue
                answer = await connections[client].request(request)
                found += self.compared(each, fields_of(client, Kind.RESPONSE, answer))
            for client, events in told.items():
                for event in events:
                    raw = await connections[client].next_event()
                    if fields_of(client, Kind.EVENT, raw) != event:
                        found.append((client, event, fields_of(client, Kind.EVENT, raw)))
            for connection in connections.values():
                await connection.aclose()
        return found

    def translated(self, call: SeenCall) -> bytes:
        """Return the request, with the recorded handles replaced by the simulated node's handles."""
        fields = call.layout.decode(call.request)._asdict()
        return call.layout.encode(
            **{
                name: self.handles.get(value, value) if "handle" in name else value
                for name, value in fields.items()
            }
        )

    def compared(self, call: SeenCall, ours: dict[str, Any]) -> Iterator[Any]:
        theirs = fields_of(call.client, Kind.RESPONSE, call.answer)
        request = fields_of(call.client, Kind.REQUEST, call.request)
        for name in theirs.keys() & ours.keys():
            if name.endswith("_handle"):
                self.handles[theirs[name]] = ours[name]
                ours[name] = theirs[name]
        if theirs != ours and not request.get("key_name", "").startswith(NOT_SIMULATED):
            yield request, theirs, ours


@pytest.mark.parametrize("name", names())
def test_simulator_responds_like_recorded_corosync(name: str) -> None:
    assert not trio.run(Replay(name).differences)
