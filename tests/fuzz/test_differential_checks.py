"""Each comparison of the `differential` target notices a difference. A simulator stands in for corosync."""

import dataclasses
from types import MethodType, SimpleNamespace

import pytest

from fuzz.targets import differential
from fuzz.targets.differential import Differential, Disagreement
from votequorum_ipc import InvalidParam, RingId, TrackFlags
from votequorum_ipc.blocking import Votequorum
from votequorum_ipc.fuzzing.calling import client_of
from votequorum_ipc.strategies import Call
from votequorum_ipc.testing import DeviceConfig, simulated_cluster_in_thread

GETQUORATE = Call(0, "quorum", "getquorate")
TRACK_QUORUM = Call(0, "quorum", "trackstart", {"flags": TrackFlags.CURRENT})
TRACK_VOTES = Call(0, "votequorum", "trackstart", {"flags": TrackFlags.CURRENT})
REGISTER = Call(0, "votequorum", "qdevice_register", {"name": "device"})


class Comparison(Differential):
    """Compares with another simulator, whose clients have the methods in `bugs` instead of their own."""

    def __init__(self, cluster):
        super().__init__(SimpleNamespace(config=SimpleNamespace(transport="shm"), restart=lambda: None))
        self.cluster = cluster
        self.bugs = {}

    def _connect_real(self, service):
        client = client_of(service, self.cluster.address(1))
        for name, method in self.bugs.items():
            setattr(client, name, MethodType(method, client))
        return client


@pytest.fixture
def session():
    with simulated_cluster_in_thread(1, device=DeviceConfig(votes=1)) as cluster:
        session = Comparison(cluster)
        with session._stack:
            yield session


@pytest.fixture
def no_settle_timeout(monkeypatch):
    monkeypatch.setattr(differential, "SETTLE_TIMEOUT", 0)


def ignore(client, **arguments):
    pass


def test_equal_daemons_pass(session):
    """Only their ring ids differ."""
    session.cluster.reform(1)
    session.check((GETQUORATE, TRACK_QUORUM, TRACK_VOTES, REGISTER, ("quorum", 0)))


def test_different_result_fails(session):
    session.bugs["getquorate"] = lambda client, timeout: True
    with pytest.raises(Disagreement, match="corosync returned True, but the simulator returned False"):
        session.check((GETQUORATE,))


def test_different_error_fails(session):
    def refuse(client, **arguments):
        raise InvalidParam

    session.bugs["qdevice_unregister"] = refuse
    with pytest.raises(Disagreement, match=r"returned .*InvalidParam.* returned .*NotExist"):
        session.check((Call(0, "votequorum", "qdevice_unregister", {"name": "device"}),))


@pytest.mark.usefixtures("no_settle_timeout")
def test_different_start_fails(session):
    with client_of("votequorum", session.cluster.address(1)) as client:
        client.qdevice_register("device")
    with pytest.raises(Disagreement, match="after the start"):
        session.check(())


@pytest.mark.usefixtures("no_settle_timeout")
@pytest.mark.parametrize(
    "call",
    [REGISTER, Call(0, "votequorum", "setvotes", {"nodeid": 1, "votes": differential.MAX_VOTES})],
    ids=["device", "votes"],
)
def test_different_state_fails(session, call):
    session.bugs[call.method] = ignore
    with pytest.raises(Disagreement, match="but the simulator reports"):
        session.check((call,))


@pytest.mark.usefixtures("no_settle_timeout")
def test_different_state_after_disconnect_fails(session):
    def unregister_and_finalize(client):
        client.qdevice_unregister("device")
        Votequorum.finalize(client)

    session.begin()
    session.bugs["finalize"] = unregister_and_finalize
    session.step(REGISTER)
    with pytest.raises(Disagreement, match=r"after \('votequorum', 0\)"):
        session.step(("votequorum", 0))


@pytest.mark.usefixtures("no_settle_timeout")
def test_missing_event_fails(session):
    session.begin()
    session.bugs["trackstart"] = ignore
    with pytest.raises(Disagreement, match="but the simulator reports"):
        session.step(TRACK_QUORUM)


@pytest.mark.parametrize(
    ("call", "field", "value"),
    [(TRACK_QUORUM, "quorate", True), (TRACK_VOTES, "ring_id", RingId(1, 999))],
)
def test_different_event_fails(session, call, field, value):
    def changed_event(client, **options):
        event = type(client).next_event(client, **options)
        if hasattr(event, field):
            return dataclasses.replace(event, **{field: value})
        return event

    session.begin()
    session.bugs["next_event"] = changed_event
    with pytest.raises(Disagreement, match="but the simulator sent"):
        session.step(call)


def test_state_machine_performs_its_steps():
    performed = []
    completed = []
    session = SimpleNamespace(begin=lambda: None, step=performed.append, finish=lambda: None)
    machine = differential.TARGETS[0].machine(session, completed.append)()
    machine.call(GETQUORATE)
    machine.hang_up("quorum", 0)
    machine.teardown()
    assert completed == [tuple(performed)] == [(GETQUORATE, ("quorum", 0))]
