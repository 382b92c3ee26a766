"""Every request that is declared with `since` has a version guard, because it would crash corosync 2.x.

These tests use the simulator, so that `make quick` runs them. test_probe.py tests the detection of the
version against a real daemon.
"""

import contextlib

import pytest

from votequorum_ipc import Cfg, Cmap, InvalidParam, NotSupported, Quorum, ValueType, Votequorum, wire
from votequorum_ipc.cmap import COROSYNC_2_KEY
from votequorum_ipc.daemon.node.keys import Key
from votequorum_ipc.daemon.service import Service
from votequorum_ipc.testing import simulated_cluster


def connect(request, client, **options):
    """A case in which the client sends `request` while it connects."""

    async def send(address):
        async with client.initialize(address=address, **options):
            pass

    return pytest.param(request, send, id=f"{client.__name__}.initialize")


def call(request, client, method, *args):
    """A case in which a method of the client sends `request`."""
    # With the default model, the guard in `initialize` would keep the method from running.
    options = {"model": 0} if client is Quorum else {}

    async def send(address):
        async with client.initialize(address=address, **options) as handle:
            await getattr(handle, method)(*args)

    return pytest.param(request, send, id=f"{client.__name__}.{method}")


GUARDED_CALLS = [
    call(wire.cfg.NODESTATUSGET, Cfg, "node_status_get", 1),
    call(wire.cfg.NODESTATUSGET, Cfg, "node_status_get_all", [1]),
    call(wire.cfg.REOPEN_LOG_FILES, Cfg, "reopen_log_files"),
    call(wire.cfg.TRACKSTART, Cfg, "trackstart"),
    call(wire.cfg.TRACKSTOP, Cfg, "trackstop"),
    connect(wire.cmap.SET_CURRENT_MAP, Cmap, map="stats"),
    connect(wire.quorum.MODEL_GETTYPE, Quorum, model=1),
    call(wire.votequorum.QDEVICE_GET_EXTRA_INFO, Votequorum, "qdevice_get_extra_info", 1),
    call(wire.votequorum.QDEVICE_SET_EXTRA_INFO, Votequorum, "qdevice_set_extra_info", b"x"),
]


@pytest.fixture
def received(monkeypatch):
    """The layouts of the requests that reach the simulator."""
    layouts = []
    process = Service.process

    def record(service, client, message):
        layouts.append(wire.identify(service.name, message))
        process(service, client, message)

    monkeypatch.setattr(Service, "process", record)
    return layouts


@pytest.mark.parametrize("service", wire.SERVICES)
def test_newer_requests_are_listed(service):
    listed = [case.values[0] for case in GUARDED_CALLS]
    requests = [layout for layout in wire.SERVICES[service] if layout.kind is wire.Kind.REQUEST]
    unlisted = [layout.name for layout in requests if layout.since and layout not in listed]
    assert unlisted == [], "add each method that sends these requests to GUARDED_CALLS"


@pytest.mark.parametrize(("layout", "send"), GUARDED_CALLS)
async def test_not_sent_to_corosync_2(layout, send, received):
    async with simulated_cluster(nodes=1) as cluster:
        cluster._node(1).icmap.put(COROSYNC_2_KEY, Key.of(ValueType.UINT32, 0))
        with contextlib.suppress(InvalidParam, NotSupported):
            await send(cluster.address(1))
        if layout in received:
            pytest.fail(f"the {layout} would crash corosync 2.x; call reject_version_2 before sending it")

        with pytest.raises(NotSupported, match=r"this daemon is corosync 2\.x"):
            await send(cluster.address(1))


@pytest.mark.parametrize(("layout", "send"), GUARDED_CALLS)
async def test_sent_to_corosync_3(layout, send, received):
    async with simulated_cluster(nodes=1) as cluster:
        with contextlib.suppress(InvalidParam):  # The simulator rejects requests that it doesn't implement.
            await send(cluster.address(1))
    assert layout in received
