"""Attacks get past the checks of every request, so that a server's own logic runs."""

import collections
import contextlib

import pytest
from hypothesis import given, seed, settings

from votequorum_ipc import CsErrorCode
from votequorum_ipc.daemon import ServerConnection, Service
from votequorum_ipc.daemon.simulation import NODE_SERVICES
from votequorum_ipc.fuzzing.attacker import Attacker
from votequorum_ipc.strategies import attacks, fuzz_settings
from votequorum_ipc.strategies.attacks import raw_id
from votequorum_ipc.testing import DeviceConfig, simulated_cluster_in_thread
from votequorum_ipc.wire import cfg, cpg, reply_error

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(3600)]

ATTACKS = 400
ENOUGH = ATTACKS // 20

IMPOSSIBLE = {
    cfg.KILLNODE: "attacks never send it",
    cfg.TRYSHUTDOWN: "attacks never send it",
    cfg.REPLYTOSHUTDOWN: "it needs a tryshutdown",
    cfg.RINGREENABLE: "corosync 3 doesn't support it",
}


@pytest.fixture
def successes(monkeypatch):
    """Collect the requests whose success the simulator has reported to its client."""
    successes = set()
    latest = {}
    process, respond, notify = Service.process, ServerConnection.respond, ServerConnection.notify

    def processing(service, client, message):
        route = service.routes.get(raw_id(message))
        latest[client] = route.layout if route else None
        process(service, client, message)

    def responding(client, message):
        respond(client, message)
        if reply_error(message) == CsErrorCode.OK and len(message) <= client.max_msg_size:
            successes.add(latest[client])

    def notifying(client, message):
        notify(client, message)
        if latest.get(client) is cpg.MCAST and raw_id(message) == cpg.DELIVER_CALLBACK.id:
            successes.add(cpg.MCAST)  # It has no response.

    monkeypatch.setattr(Service, "process", processing)
    monkeypatch.setattr(ServerConnection, "respond", responding)
    monkeypatch.setattr(ServerConnection, "notify", notifying)
    return successes


class Enough(BaseException):
    """Ends a search. hypothesis would run the case again after an `Exception`."""


@pytest.mark.parametrize("service", NODE_SERVICES, ids=lambda service: service.name)
def test_every_request_succeeds(service, successes):
    """Each must succeed in one attack in twenty. The lowest rates are about one in five."""
    requests = {route.layout for route in service.routes.values()} - IMPOSSIBLE.keys()
    counts = collections.Counter()

    def too_rare():
        return {str(request): counts[request] for request in requests if counts[request] < ENOUGH}

    @seed(1)
    @settings(fuzz_settings, max_examples=ATTACKS, database=None)
    @given(attacks(services=[service.name], damage=False))
    def search(steps):
        successes.clear()
        # Unlike `attack`, this sends no probe, which would count as a success.
        with (
            simulated_cluster_in_thread(3, device=DeviceConfig(votes=1)) as cluster,
            contextlib.closing(Attacker(cluster.address(1), step_timeout=1)) as attacker,
        ):
            attacker.perform(steps, serves_others=lambda: True)
        counts.update(successes)
        if not too_rare():
            raise Enough

    with contextlib.suppress(Enough):
        search()
    assert not too_rare()
