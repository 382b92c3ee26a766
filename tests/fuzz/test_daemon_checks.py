"""Each check of the targets that attack a daemon notices a daemon that fails."""

import contextlib
import io
from types import SimpleNamespace

import pytest

from fuzz import simulator
from fuzz.target import Gone
from fuzz.targets import corosync, hostile_client, together
from fuzz.targets.corosync import Corosync, Died, Hung, Refused
from fuzz.targets.hostile_client import HostileClient, NotServed, OwnDaemon
from fuzz.targets.together import Together, TwoClients
from harness.config import Config
from votequorum_ipc import Library, Timeout
from votequorum_ipc.blocking import Votequorum
from votequorum_ipc.strategies.cases import Bell, Close, Connect

pytestmark = pytest.mark.extended

CONNECT = Connect(0, "votequorum")
TRIGGER = Bell(0, 1)
HARMLESS = (CONNECT,)
HOSTILE = (CONNECT, TRIGGER)


class FakeDaemon:
    """Stands in for corosync or for the simulator's process, and for the attacker and the probe.

    Once it has received `threshold` triggers, it has the `symptom` while the attacker is connected, or after
    the attacker has left, depending on `stage`.
    """

    address = "@fake"
    pid = None
    namespace = contextlib.nullcontext

    def __init__(self, directory):
        self.log = directory / "log"
        self.symptom = None
        self.stage = "connected"
        self.threshold = 1
        self.last_words = ""
        self.start()

    def start(self):
        self.triggers = 0
        self.attacker = "left"
        self.is_stopped = False

    def discard(self):
        self.is_stopped = True

    kill = stop = discard

    def wait_ready(self):
        pass

    wait_until_idle = wait_ready

    def log_text(self):
        return self.last_words

    def log_tail(self, lines=0):
        return self.last_words

    def has(self, symptom):
        return self.symptom == symptom and self.triggers >= self.threshold and self.attacker == self.stage

    @property
    def alive(self):
        return not self.is_stopped and not self.has("exit")

    def descriptors(self):
        return 10 + self.has("leak")

    def perform(self, steps):
        self.attacker = "connected"
        if TRIGGER in steps:  # A harmless client in another thread must not overwrite the count.
            self.triggers += steps.count(TRIGGER)

    def close(self):
        self.is_stopped = not self.alive
        self.attacker = "left"

    def is_served(self, address=None, timeout=5):
        if not self.alive or self.has("refusal"):
            raise Library("refused")
        if self.has("reset"):
            raise ConnectionResetError
        if self.has("six seconds of silence") and timeout < 6:
            raise Timeout("no response")


class FakeCluster(dict):
    def __init__(self, nodes):
        super().__init__(enumerate(nodes, start=1))
        self.is_partitioned = False

    def __iter__(self):
        return iter(self.values())

    def start(self):
        for node in self:
            node.start()

    def discard(self):
        for node in self:
            node.discard()

    def isolate(self, nodeid):
        self.is_partitioned = True

    def heal(self):
        self.is_partitioned = False


@pytest.fixture
def fake(monkeypatch, tmp_path):
    daemon = FakeDaemon(tmp_path)
    for module in (corosync, hostile_client, together):
        monkeypatch.setattr(module, "Attacker", lambda *arguments, **options: daemon)
    for module in (corosync, hostile_client):
        monkeypatch.setattr(module, "is_served", daemon.is_served)
    for module in (corosync, together):
        monkeypatch.setattr(module, "limit_memory", lambda pid: None)
    monkeypatch.setattr(hostile_client, "simulator_process", lambda *_: contextlib.nullcontext(daemon))
    monkeypatch.setattr(hostile_client, "CLEANUP_TIMEOUT", 0)
    monkeypatch.setattr(corosync, "EXIT_TIMEOUT", 0)
    return daemon


both_stages = pytest.mark.parametrize("stage", ["connected", "left"])

SYMPTOMS = {"exit": Died, "six seconds of silence": Hung, "refusal": Refused, "reset": Refused}

# --- corosync-shm and corosync-socket ---


@both_stages
@pytest.mark.parametrize("symptom", SYMPTOMS)
def test_broken_corosync_fails(fake, symptom, stage):
    fake.symptom = symptom
    fake.stage = stage
    Corosync(fake).check(HARMLESS)
    with pytest.raises(SYMPTOMS[symptom]):
        Corosync(fake).check(HOSTILE)


def test_stopped_corosync_has_hung(start_daemon, monkeypatch):
    daemon = start_daemon(Config())
    monkeypatch.setattr(corosync, "PROBE_TIMEOUT", 0.05)
    with daemon.frozen():
        assert isinstance(Corosync(daemon).run_steps(()), Hung)


@pytest.mark.parametrize("threshold", [1, 2], ids=["alone", "with earlier case"])
def test_later_case_fails(fake, threshold):
    fake.symptom = "exit"
    fake.threshold = threshold
    session = Corosync(fake)
    session.check(HARMLESS + (TRIGGER,) * (threshold - 1))
    with pytest.raises(Died):
        session.check(HOSTILE)


def test_failure_that_needs_two_cases_keeps_both(fake):
    fake.symptom = "exit"
    fake.threshold = 2
    session = Corosync(fake)
    session.check(HOSTILE)
    with pytest.raises(Died):
        session.check(HOSTILE)
    steps, _ = session.learn(HOSTILE, until=0)
    assert steps == (*HOSTILE, Close(0)) * 2


def test_unrepeatable_failure_is_saved(fake, tmp_path):
    fake.symptom = "exit"
    session = Corosync(fake)
    session.keep_in(tmp_path)
    session.check(HARMLESS)
    fake.threshold = fake.triggers = 9
    session.check(HARMLESS)
    assert (tmp_path / "unrepeated.txt").read_text().startswith("# Died")


@pytest.mark.parametrize("line", ["Node 1 was shut down by sysadmin", "Killed by node 2"])
def test_requested_shutdown_passes(fake, line):
    fake.symptom = "exit"
    fake.last_words = line
    assert Corosync(fake).run_steps(HOSTILE) is None


def test_refusal_after_requested_shutdown_fails(fake):
    fake.symptom = "refusal"
    fake.last_words = "Killed by node 2"
    with pytest.raises(Refused):
        Corosync(fake).check(HOSTILE)


@pytest.mark.parametrize("line", ["==1==ERROR: AddressSanitizer: overflow", "a.c:1:2: runtime error: shift"])
def test_failure_shows_sanitizer_report(fake, line):
    fake.symptom = "exit"
    fake.last_words = f"started\n{line}"
    with pytest.raises(Died, match=f"a sanitizer reports:\n{line}"):
        Corosync(fake).check(HOSTILE)


# --- corosync-together ---


@pytest.fixture
def nodes(fake, tmp_path):
    return FakeCluster([fake, FakeDaemon(tmp_path), FakeDaemon(tmp_path)])


@pytest.mark.parametrize("symptom", SYMPTOMS)
def test_broken_node_fails(fake, nodes, symptom):
    fake.symptom = symptom
    fake.stage = "left"
    TwoClients(nodes).check(Together(HARMLESS, HARMLESS, "nothing"))
    with pytest.raises(SYMPTOMS[symptom]):
        TwoClients(nodes).check(Together(HOSTILE, HARMLESS, "nothing"))


def test_second_client_attacks_too(fake, nodes):
    fake.symptom = "exit"
    fake.stage = "left"
    with pytest.raises(Died, match="node 1, while nothing"):
        TwoClients(nodes).check(Together(HARMLESS, HOSTILE, "nothing"))


def test_dead_bystander_fails(nodes):
    nodes[2].kill()
    with pytest.raises(Died, match="node 2"):
        TwoClients(nodes).check(Together(HARMLESS, HARMLESS, "nothing"))
    assert nodes[2].alive


def test_faults_start_and_end(nodes):
    def after(fault):
        TwoClients(nodes).check(Together((), (), fault))
        return nodes[3].alive, nodes.is_partitioned

    assert after("another node dies") == (False, False)
    assert after("the network is cut") == (False, True)
    assert after("another node comes back") == (True, True)
    assert after("the network heals") == (True, False)


@pytest.mark.parametrize("fault", ["the node is killed and started", "the node is shut down and started"])
def test_fault_restarts_attacked_node(fake, nodes, fault):
    fake.triggers = 1
    TwoClients(nodes).check(Together((), (), fault))
    assert (fake.alive, fake.triggers) == (True, 0)


# --- hostile-client-shm and hostile-client-socket ---


@both_stages
@pytest.mark.parametrize("symptom", SYMPTOMS)
def test_broken_simulator_fails(fake, tmp_path, symptom, stage):
    fake.symptom = symptom
    fake.stage = stage
    session = HostileClient("shm", tmp_path)
    session.check(HARMLESS)
    with pytest.raises(NotServed):
        session.check(HOSTILE)


def test_leaking_simulator_fails(fake, tmp_path):
    fake.symptom = "leak"
    fake.stage = "left"
    session = HostileClient("shm", tmp_path)
    session.check(HARMLESS)
    with pytest.raises(AssertionError, match="has 11 file descriptors, expected 10"):
        session.check(HOSTILE)


@pytest.mark.slow
def test_simulator_descriptors_are_counted(monkeypatch):
    """Connections that stay open look like a leak."""
    monkeypatch.setattr(hostile_client, "CLEANUP_TIMEOUT", 0)
    with hostile_client.TARGETS[0].session() as session, contextlib.ExitStack() as connections:
        for _ in range(10):
            connections.enter_context(Votequorum.initialize(address=session.daemon.address))
        with pytest.raises(AssertionError, match="file descriptors, expected"):
            session.check(())


def test_spinning_simulator_fails(monkeypatch, tmp_path):
    monkeypatch.setattr(simulator, "IDLE_TIMEOUT", 0)
    monkeypatch.setattr(simulator, "process_state", lambda pid: "R")
    process = SimpleNamespace(stdout=io.StringIO("@fake\n"), poll=lambda: None, pid=None)
    with pytest.raises(AssertionError, match="still busy"):
        simulator.SimulatorProcess(process, tmp_path / "log").wait_until_idle()


# --- --address ---


def test_own_daemon_that_recovers_fails(monkeypatch, unused_address):
    def attack(address, steps, patience):
        return "not answered" if TRIGGER in steps else "served"

    monkeypatch.setattr(hostile_client, "attack", attack)
    session = OwnDaemon(unused_address, "votequorum")
    session.check(HARMLESS)
    with pytest.raises(NotServed, match="not answered"):
        session.check(HOSTILE)


def test_own_daemon_that_exits_stops_run(unused_address):
    session = OwnDaemon(unused_address, "votequorum")
    with pytest.raises(Gone, match="has exited"):
        session.check(HARMLESS)
    assert "has exited" in session.summary()


def test_own_daemon_that_hangs_stops_run(monkeypatch, threaded_cluster):
    monkeypatch.setattr(hostile_client, "attack", lambda address, steps, patience: "not answered")
    with pytest.raises(Gone, match="no longer responds"):
        OwnDaemon(threaded_cluster.address(1), "votequorum").check(HARMLESS)
