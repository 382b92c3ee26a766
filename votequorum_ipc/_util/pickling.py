"""Loads the pickles of dataclasses that have gained fields since an earlier release."""

from __future__ import annotations

from dataclasses import fields
from typing import Any


def restore_with_defaults(instance: Any, values: list[Any]) -> None:
    """A `__setstate__` for frozen dataclasses with slots. Missing trailing fields get their defaults."""
    members = fields(instance)
    defaults = [member.default for member in members[len(values) :]]
    for member, value in zip(members, [*values, *defaults], strict=True):
        object.__setattr__(instance, member.name, value)
