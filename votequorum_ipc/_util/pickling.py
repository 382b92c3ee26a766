"""Stored data: keeps the pickles of earlier releases loadable. `tests/surface/pickled/` has their pickles.

A pickle contains the module and the name of each class, and the values of its fields. To change a class that
can be part of a public value:

- If you move the class and remove its module, add it to `_MOVED_CLASSES`. If the module remains, the class
  must stay importable from there, as `SendEvent` does from `strategies.handshakes`, also as `Event`.
- If you add a field to a dataclass with slots, append it with a default, and use `has_added_fields`. Without
  slots, a class attribute supplies the missing value, as in `MessageStruct`.
"""

from __future__ import annotations

import sys
from dataclasses import fields
from types import ModuleType
from typing import Any, Final

from .lazy import lazy_attributes

_MOVED_CLASSES: Final = {
    "attack": dict.fromkeys(
        ["Bell", "Close", "Connect", "Handshake", "Poke", "PokeData", "Post", "Send", "Truncate"],
        "strategies.steps",
    ),
    "changes": dict.fromkeys(
        [
            "DeviceChanged",
            "ExpectedVotesChanged",
            "MembershipChanged",
            "NodeVotesChanged",
            "QuorumChanged",
            "VotesChanged",
        ],
        "types",
    ),
    "check.story": {"SearchDisagreesError": "check.scenario", "StoryStep": "check.scenario"},
    "cluster.under_way": {"Latency": "cluster.membership"},
    "commands": {"Outcome": "_process.session"},
    "commands.session": {"Outcome": "_process.session"},
    "links": {"Statistics": "node.links"},
    "sessions": {"Outcome": "_process.session"},
    "strategies.anatomy": {"Lie": "strategies.mutations"},
    "watch": {"Connected": "types", "Lost": "types", "QuorumState": "types"},
    "wire.field_types": {"MarCpgAddress": "wire.cpg", "NodeEntry": "wire.votequorum"},
}
"""For each module that no longer exists, the classes that pickles can name, and their current modules."""


def register_moved_classes(package: str) -> None:
    """Let `pickle` find the moved classes. It imports the package before it looks for one of its modules."""
    for old_module, classes in _MOVED_CLASSES.items():
        stand_in = ModuleType(f"{package}.{old_module}")
        sources = {name: f"{package}.{module}" for name, module in classes.items()}
        get_class, _ = lazy_attributes(stand_in.__name__, sources)
        vars(stand_in)["__getattr__"] = get_class
        sys.modules[stand_in.__name__] = stand_in


def has_added_fields[T](cls: type[T]) -> type[T]:
    """Decorate a frozen dataclass with slots, so that fields that a pickle lacks get their defaults."""
    cls.__setstate__ = _restore_with_defaults  # type: ignore[attr-defined]
    return cls


def _restore_with_defaults(instance: Any, values: list[Any]) -> None:
    members = fields(instance)
    defaults = [member.default for member in members[len(values) :]]
    for member, value in zip(members, [*values, *defaults], strict=True):
        object.__setattr__(instance, member.name, value)
