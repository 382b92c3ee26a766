"""A leak into a table is told from a pool beside a limit, on a model of a server."""

import contextlib
import types
from collections import Counter

import pytest

from tests.fuzzing.support import CONNECT
from votequorum_ipc.fuzzing._check_server import full_table
from votequorum_ipc.fuzzing._check_server.case import Case
from votequorum_ipc.fuzzing._hostile_client.response_log import request_id
from votequorum_ipc.fuzzing._programs.server_failure import Failure
from votequorum_ipc.fuzzing._shrinking.runs import Run
from votequorum_ipc.strategies.cases import Send
from votequorum_ipc.wire import votequorum

LIMITED = Send(0, votequorum.TRACKSTOP.encode())
LIMITED_ID = request_id("votequorum", LIMITED.data)
LIMIT = 10


class Server:
    """`LIMITED` fails after `LIMIT` calls. Until then it leaks a file, or else the attacks fill a pool."""

    def __init__(self, has_leak):
        self.has_leak = has_leak
        self.restart()

    def restart(self):
        self.attacks = 0
        self.calls = 0
        self.files = 0

    def attack(self, steps):
        self.attacks += 1
        self.calls += LIMITED in steps
        is_accepted = LIMITED in steps and self.calls <= LIMIT
        if self.has_leak:
            self.files += is_accepted
        elif self.attacks != LIMIT:  # By chance, the server is too busy for the pool in one attack.
            self.files += 1
        succeeded = {LIMITED_ID} if is_accepted else set()
        return types.SimpleNamespace(succeeded=lambda: succeeded, failed=lambda: {LIMITED_ID} - succeeded)


@pytest.mark.parametrize("has_leak", [True, False])
def test_only_leak_into_table_fails(monkeypatch, has_leak):
    server = Server(has_leak)

    @contextlib.contextmanager
    def started(_):
        server.restart()
        yield 0, types.SimpleNamespace(leak=lambda _: Failure("leaks", "file", ""))

    def sender(case):
        return types.SimpleNamespace(send_once=lambda: server.attack(case.steps))

    monkeypatch.setattr(Case, "started", started)
    monkeypatch.setattr(Case, "sender", sender)
    monkeypatch.setattr(full_table, "held_resources", lambda _: Counter(file=server.files))
    monkeypatch.setattr(full_table, "growth", lambda pid, before, _: Counter(file=server.files) - before)

    case = Case(None, [], (CONNECT, LIMITED), Run(5, is_reported=True), None)
    logs = [server.attack(case.steps) for _ in range(2 * LIMIT)]
    assert (full_table.find_table_leak(case, logs) is not None) == has_leak
    assert case.run.timed_out == has_leak
