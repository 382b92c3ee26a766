"""Observe or replace how the simulator handles particular requests."""

from __future__ import annotations

import functools

from votequorum_ipc.daemon.service import Route


def record_requests(monkeypatch, service, *layouts):
    """Return a list that collects the decoded requests. The simulator handles them as usual."""
    requests = []

    def record(handler, instance, client, request):
        requests.append(request)
        handler(instance, client, request)

    for layout in layouts:
        handler = functools.partial(record, service.routes[layout.id].handler)
        monkeypatch.setitem(service.routes, layout.id, Route(layout, handler))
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
