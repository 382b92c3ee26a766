"""Finds items that were added, removed or restricted between two versions of the public interface.

New items and new optional parameters are compatible changes.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping


def signatures(text: str) -> dict[str, str]:
    """Each line's item, with its parameters if it can be called."""
    parts = (re.fullmatch(r"([^(]*)(\(.*\))?", line) for line in text.splitlines())
    return {part[1]: part[2] or "" for part in parts if part}


def breaks(old: Mapping[str, str], new: Mapping[str, str]) -> Iterator[str]:
    """Yield each incompatible change between `old` and `new`."""
    for name, parameters in old.items():
        if name not in new:
            yield f"removed: {name}{parameters}"
        elif parameters and parameters != new[name]:
            yield from (f"narrowed: {name}: {why}" for why in narrowed(parameters, new[name]))
    for name in new.keys() - old.keys():
        command, needs, what = name.partition(" needs ")
        if needs and command in old:
            yield f"narrowed: {command}: {what} is now required"


def additions(old: Mapping[str, str], new: Mapping[str, str]) -> Iterator[str]:
    """Yield each item and each parameter that only `new` has."""
    for name, parameters in new.items():
        if name not in old:
            yield name
        elif parameters != old[name]:
            for keyword in sorted(keywords(parameters) - keywords(old[name])):
                yield f"{name}: parameter {keyword}"


def keywords(parameters: str) -> set[str]:
    """The parameters that can be passed by name."""
    parsed = arguments(parameters or "()")
    return {each.arg for each in (*parsed.args, *parsed.kwonlyargs)}


def narrowed(old: str, new: str) -> Iterator[str]:
    """Yield the reasons why a call that matched the old parameters may not match the new ones."""
    if not new:
        yield "no longer callable"
        return
    before, now = arguments(old), arguments(new)
    named = keywords(new)
    for each in (*before.args, *before.kwonlyargs):
        if each.arg not in named and not now.kwarg:
            yield f"no parameter {each.arg}"
    places = [each.arg for each in (*now.posonlyargs, *now.args)]
    for place, each in enumerate((*before.posonlyargs, *before.args)):
        if places[place : place + 1] != [each.arg] and not now.vararg and each.arg in named:
            yield f"{each.arg} is no longer parameter {place + 1}"
    for name in sorted(required(now) - required(before)):
        yield f"{name} is now required"


def arguments(parameters: str) -> ast.arguments:
    """Parse a parameter list."""
    [definition] = ast.parse(f"def f{parameters}: ...").body
    assert isinstance(definition, ast.FunctionDef)
    return definition.args


def required(parameters: ast.arguments) -> set[str]:
    """The parameters without a default."""
    positional = [*parameters.posonlyargs, *parameters.args]
    by_name = zip(parameters.kwonlyargs, parameters.kw_defaults, strict=True)
    return {each.arg for each in positional[: len(positional) - len(parameters.defaults)]} | {
        each.arg for each, default in by_name if default is None
    }
