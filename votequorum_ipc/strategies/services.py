"""Resolve the `services` argument that many strategies take.

Each service can be given either as a name or as a `wire.ServiceMessages` object.
"""

from __future__ import annotations

import difflib
from collections.abc import Collection
from typing import Any

from ..wire import SERVICES, ServiceMessages, service_messages

Service = str | ServiceMessages
"""Either the name of one of corosync's services, or a `ServiceMessages` object that describes a service."""

Services = Collection[Service] | Service
"""A single service, or a collection of services."""


def select_names(what: str, given: Collection[Any] | None, known: Collection[Any]) -> Collection[Any]:
    """Check that each name in `given` is in `known`, and return the selected names.

    `given` can also be a single string, or `None` to select all known names.

    Raises:
        ValueError: If a name is unknown. The message suggests similar names.
    """
    if given is None:
        return known
    if isinstance(given, str):
        given = [given]
    for name in given:
        if name not in known:
            similar = difflib.get_close_matches(str(name), map(str, known), n=5, cutoff=0)
            raise ValueError(f"unknown {what} {name!r}; closest matches: {', '.join(similar)}")
    return given


def resolve_services(services: Services, known: Collection[str] = SERVICES) -> list[ServiceMessages]:
    """Return the declaration of each service.

    Raises:
        ValueError: If a service name is not in `known`.
    """
    services = _as_list(services)
    select_names("service", [service for service in services if isinstance(service, str)], known)
    return [service_messages(service) for service in services]


def service_names(services: Services) -> list[str]:
    """Return the name of each service."""
    return [service_name(service) for service in _as_list(services)]


def service_name(service: Service) -> str:
    """Given a service's name or declaration, return its name."""
    if isinstance(service, str):
        return service
    return service.name


def is_built_in(service: ServiceMessages) -> bool:
    """Return whether this is the library's own declaration of one of corosync's services."""
    return service.name in SERVICES and service_messages(service.name) is service


def _as_list(services: Services) -> list[Service]:
    if isinstance(services, str | ServiceMessages):
        return [services]
    return list(services)
