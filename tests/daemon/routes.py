"""Observe or replace how the simulator handles one kind of request."""

from __future__ import annotations

from votequorum_ipc.daemon.service import Route


def record_requests(monkeypatch, service, layout):
    """Return a list that collects the decoded requests. The simulator handles them as usual."""
    requests = []
    handler = service.routes[layout.id].handler

    def record(instance, client, request):
        requests.append(request)
        handler(instance, client, request)

    monkeypatch.setitem(service.routes, layout.id, Route(layout, record))
    return requests


def respond_with(monkeypatch, service, layout, response, *, events=()):
    """Make the simulator send `events` and a fixed response, for cases that its model never produces.

    Returns a list that collects the decoded requests.
    """
    requests = []

    def respond(instance, client, request):
        requests.append(request)
        for event in events:
            client.notify(event)
        client.respond(response)

    monkeypatch.setitem(service.routes, layout.id, Route(layout, respond))
    return requests
