"""Autodoc handlers that make the entries of the API reference show what a caller needs to know."""

from __future__ import annotations

import enum
import inspect
import pkgutil
import re
import sys
from typing import Any, Final, get_args

from sphinx.pycode import ModuleAnalyzer

_ENUM_REPR: Final = re.compile(r"<(\w+\.\w+): [^<>]+>")


def use_original_docstring(
    _app: Any, what: str, name: str, obj: object, _options: object, lines: list[str]
) -> None:
    """Describe a re-exported constant or alias with the docstring from the module that defines it.

    Autodoc only looks in the exporting module, and then falls back to the docstring of the value's type.
    """
    if what != "data":
        return
    exporter, _, attribute = name.rpartition(".")
    modules = [module for module in sys.modules if module.startswith("votequorum_ipc.")]
    for module in [exporter, *modules]:
        if vars(sys.modules[module]).get(attribute) is obj:
            docstring = ModuleAnalyzer.for_module(module).find_attr_docs().get(("", attribute))
            if docstring:
                lines[:] = docstring
                return


def add_member_values(
    _app: Any, _what: str, _name: str, obj: object, _options: object, lines: list[str]
) -> None:
    """Show the values of the members that an enumeration describes under "Attributes"."""
    if not isinstance(obj, type) or not issubclass(obj, enum.Enum):
        return
    for name, member in obj.__members__.items():
        directive = f".. attribute:: {name}"
        if directive in lines:
            lines.insert(lines.index(directive) + 1, f"   :value: {member.value!r}")


def adjust_signature(
    _app: Any, what: str, name: str, obj: Any, _options: object, parameters: str | None, returns: str | None
) -> tuple[str, str | None] | None:
    """Hide internal constructors and types, write defaults as Python code, and mark context managers."""
    if what == "class" and (obj.__init__.__doc__ or "").startswith("For internal use"):
        return "", None
    if not parameters:
        return None
    # Sphinx can only format and link the annotations if the whole signature is valid Python.
    parameters = _ENUM_REPR.sub(r"\1", parameters)
    parameters = parameters.replace("<factory>", "...")
    parameters = parameters.replace("mappingproxy({})", "{}")
    if returns and _is_context_manager(obj):
        returns = re.sub(r"^[~\w.]*?(Async)?Iterator\[", r"~contextlib.Abstract\1ContextManager[", returns)
    if returns and "EventT" in returns:
        returns = _use_public_event_types(name, returns)
    return parameters, returns


def _use_public_event_types(method: str, returns: str) -> str:
    """Replace the type variable and the iterator that a client inherits with the types that a caller gets."""
    client = pkgutil.resolve_name(method.rpartition(".")[0])
    [event_type] = get_args(client.__orig_bases__[0])
    event_classes = get_args(event_type) or [event_type]
    union = " | ".join(f"~votequorum_ipc.{event_class.__name__}" for event_class in event_classes)
    returns = re.sub(r"[~\w.]*EventT\b", union, returns)
    iterator = "Iterator" if method.startswith("votequorum_ipc.blocking.") else "AsyncIterator"
    return re.sub(r"[~\w.]*_EventIterator\b", f"~collections.abc.{iterator}", returns)


def _is_context_manager(function: Any) -> bool:
    """contextlib's decorators copy the generator's annotations to a wrapper that is no generator."""
    return _is_generator(inspect.unwrap(function)) and not _is_generator(function)


def _is_generator(function: object) -> bool:
    return inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)
