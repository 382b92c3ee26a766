"""Tests for `hostile_server`, which behaves correctly unless its script says otherwise."""

from __future__ import annotations

from pathlib import Path

import pytest

from votequorum_ipc.fuzzing import answers, hostile_server
from votequorum_ipc.fuzzing.calling import Refusal
from votequorum_ipc.strategies.cases import Call, Frame, Reply, ServerScript
from votequorum_ipc.types import TransportName

GETQUORATE = Call(0, "quorum", "getquorate")


@pytest.mark.parametrize("transport", ["shm", "socket"])
def test_each_client_gets_the_scripted_replies(transport: TransportName) -> None:
    yes = Reply(Frame("quorum", "getquorate response", {"error": 1, "quorate": 1}))
    with hostile_server(ServerScript(transport, actions=(yes,))) as address:
        assert [answers(address, [GETQUORATE, GETQUORATE]) for _ in range(2)] == [[True, False]] * 2


def test_server_listens_on_custom_address(tmp_path: Path) -> None:
    with hostile_server(ServerScript(), f"{tmp_path}/{{service}}") as address:
        assert answers(address, [GETQUORATE]) == [False]
        assert answers(address, [Call(0, "votequorum", "setvotes", {"nodeid": 1, "votes": 1})]) == [None]
        assert (tmp_path / "quorum").is_socket()
    assert answers(address, [GETQUORATE]) == [Refusal("Library")]
    assert [*tmp_path.iterdir()] == []
