"""A hostile server sends a response that had to wait for another connection."""

import contextlib
import math
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.waiting import DEADLINE
from votequorum_ipc import Busy
from votequorum_ipc.blocking import Cfg
from votequorum_ipc.fuzzing.attacker import Attacker
from votequorum_ipc.fuzzing.server import running_server
from votequorum_ipc.strategies.cases import Act, Connect, Fault, Send, ServerScript
from votequorum_ipc.wire import cfg


@contextlib.contextmanager
def pending_shutdown(*effects):
    """Yield a client that has to vote, the future of the request, and the server's record."""
    faults = tuple(Fault("cfg", "tryshutdown response", effect) for effect in effects)
    with (
        ThreadPoolExecutor(1) as pool,
        running_server(ServerScript(healthy=True, faults=faults), idle_timeout=math.inf) as server,
        Cfg.initialize(address=server.address) as requester,
        Cfg.initialize(address=server.address) as tracker,
    ):
        tracker.trackstart()
        shutdown = pool.submit(requester.try_shutdown, timeout=DEADLINE)
        tracker.next_event(timeout=DEADLINE)
        yield tracker, shutdown, server.session.sent


def test_shutdown_is_approved():
    with pending_shutdown() as (tracker, shutdown, _):
        tracker.replyto_shutdown(True)
        assert shutdown.exception() is None


def test_shutdown_is_refused():
    with pending_shutdown() as (tracker, shutdown, _):
        tracker.replyto_shutdown(False)
        assert isinstance(shutdown.exception(), Busy)


def test_disconnect_approves_shutdown():
    with pending_shutdown() as (tracker, shutdown, _):
        tracker.finalize()
        assert shutdown.exception() is None


@pytest.mark.parametrize(("act", "count"), [(Act.NEVER, 0), (Act.LATE, 0), (Act.SWAP, 1), (Act.TWICE, 2)])
def test_act_applies_to_deferred_response(act, count):
    with pending_shutdown(act) as (tracker, _, sent):
        tracker.replyto_shutdown(False)
    assert [message.layout for message in sent].count(cfg.TRYSHUTDOWN_RESPONSE) == count


def test_later_request_keeps_its_response():
    requests = [cfg.TRYSHUTDOWN.encode(flags=0), cfg.LOCAL_GET.encode()]
    with (
        running_server(ServerScript(healthy=True), idle_timeout=math.inf) as server,
        Cfg.initialize(address=server.address) as tracker,
        contextlib.closing(Attacker(server.address, step_timeout=DEADLINE)) as requester,
    ):
        tracker.trackstart()
        requester.perform([Connect(0, "cfg"), *[Send(0, request) for request in requests]])
        assert server.session.sent[-1].layout is cfg.LOCAL_GET_RESPONSE
        tracker.replyto_shutdown(False)
    assert cfg.TRYSHUTDOWN_RESPONSE in [message.layout for message in server.session.sent]
