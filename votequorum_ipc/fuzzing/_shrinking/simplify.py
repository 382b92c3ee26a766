"""Simplify a failing attack or script: remove its needless steps or faults, and simplify the others.

`STEPS` and `EFFECTS`, at the end, say how to simplify each kind of step and fault. A new kind needs an entry
there, built from the functions in `simplifiers`. A new field of a response or event that holds a code
belongs in `_CODES`.

A simpler case must be as harmless to a correct program as a generated one. We only remove parts, shorten
values and move numbers towards zero, so a script stays within the limits of `strategies.c_libraries`. An
attack loses its excluded requests afterwards, in its strategy.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final

from ...errors import CsErrorCode
from ...strategies import AlmostValid, Frame, Happening, Lie, ServerScript
from ...strategies.actions import CONNECTION, Act, Changes, Emit, Fault
from ...strategies.messages import MESSAGES, describe
from ...strategies.printing import Encoded
from ...strategies.steps import (
    HONEST_SIZE,
    Bell,
    Close,
    Connect,
    Handshake,
    Poke,
    PokeData,
    Post,
    Send,
    Step,
    Truncate,
)
from ...strategies.values import has_registered_values, with_matching_counts
from ...wire import Layout
from .simplifiers import (
    Fails,
    Simplifier,
    any_value,
    attributes,
    each,
    entries,
    fewer,
    in_turn,
    number,
    part,
    prefer,
    raw_bytes,
    towards,
    unchanged,
)

Case = tuple[Step, ...] | ServerScript

_CMAP_TYPES: Final = {"type": "value", "new_value_type": "new_value", "old_value_type": "old_value"}
"""The fields that only make sense together with a value."""

_CODES: Final = frozenset({*_CMAP_TYPES, "error", "interfaces", "link_status"})
"""The fields of corosync's responses and events whose values are codes or encoded structures."""


def can_simplify(case: Case) -> bool:
    """Return whether a case is an attack, or a script that only has faults in corosync's services.

    In other scripts, a simpler value may not fit a declared field, or may crash the client's C library.
    """
    if isinstance(case, ServerScript):
        return case.healthy and not case.actions and not case.services
    return True


def simplest(case: Case, fails: Fails) -> Any:
    """Return the simplest case that we can find for which `fails` is true."""
    simplify = _script if isinstance(case, ServerScript) else _attack
    while (simpler := simplify(case, fails)) != case:
        case = simpler
    return simpler


# --- attacks ---


def fewer_steps(steps: tuple[Step, ...], fails: Fails) -> tuple[Step, ...]:
    """Remove steps from an attack. Its first step stays, unless the next one opens a connection."""
    needed: tuple[Step, ...] = part(steps[1:], fewer, lambda rest: steps[:1] + rest, fails)
    if len(needed) > 1 and isinstance(needed[1], Connect):
        needed = prefer(needed[1:])(needed, fails)
    return needed


def _attack(steps: Any, fails: Fails) -> Any:
    def fits_and_fails(candidate: Sequence[Step]) -> bool:
        try:
            encoded = tuple(map(_encoded, candidate))
        except Exception:  # A value doesn't fit its field. The user's adapter may raise anything.
            return False
        return fails(encoded)

    decoded = tuple(map(_decoded, fewer_steps(steps, fails)))
    decoded = _shared_names(decoded, fits_and_fails)
    decoded = each(_step)(decoded, fits_and_fails)
    return tuple(map(_encoded, decoded))


def _decoded(step: Any) -> Any:
    """Replace the data of a `Send` with the `Frame` or `AlmostValid` that it encodes."""
    if isinstance(step, Send) and isinstance(step.data, Encoded):
        return replace(step, data=step.data.message)  # type: ignore[arg-type]
    return step


def _encoded(step: Any) -> Any:
    if _frame_of(step) is None:
        return step
    return replace(step, data=Encoded.of(step.data), about=describe(step.data))


def _frame_of(step: Any) -> Frame | None:
    match getattr(step, "data", None):
        case (Frame() as frame) | AlmostValid(frame=frame):
            return frame
    return None


def _shared_names(steps: Any, fails: Fails) -> Any:
    """Simplify each name that several requests have in common. A server may compare them."""

    def rename(current: Any, old: str) -> Any:
        return part(old, any_value, lambda new: [_renamed(step, old, new) for step in current], fails)

    names: Counter[str] = Counter()
    for frame in filter(None, map(_frame_of, steps)):
        names.update(value for value in _free_fields(frame).values() if isinstance(value, str))
    for name, count in names.items():
        if count > 1:
            steps = rename(steps, name)
    return steps


def _renamed(step: Any, old: str, new: str) -> Any:
    frame = _frame_of(step)
    if frame is None:
        return step
    changes = {name: new for name, value in _free_fields(frame).items() if value == old}
    frame = replace(frame, fields=frame.fields | changes)
    if isinstance(step.data, AlmostValid):
        return replace(step, data=replace(step.data, frame=frame))
    return replace(step, data=frame)


def _step(step: Step, fails: Fails) -> Any:
    return STEPS.get(type(step), unchanged)(step, fails)


def _buffer_size(step: Connect, fails: Fails) -> Any:
    if step.declaration is not None:
        return step  # Its messages may need a larger buffer.
    return attributes(max_msg_size=prefer(HONEST_SIZE))(step, fails)


def _request(step: Any, fails: Fails) -> Any:
    if _frame_of(step) is not None:
        return attributes(data=_message)(step, fails)
    if step.about == describe(step.data):
        return attributes(data=raw_bytes)(step, fails)
    return step  # The request is from a recording.


def _message(message: Frame | AlmostValid, fails: Fails) -> Any:
    if isinstance(message, Frame):
        return _frame(message, fails)
    if fails(message.frame):
        return _frame(message.frame, fails)
    value = number if isinstance(message.value, int) else unchanged
    return attributes(frame=_frame, value=value)(message, fails)


def _frame(frame: Frame, fails: Fails) -> Any:
    def having(fields: dict[str, Any]) -> Frame:
        return replace(frame, fields=with_matching_counts(frame.layout.construct, fields))

    return having(entries(frame.fields, _free_fields(frame), lambda fields: fails(having(fields))))


def _free_fields(frame: Frame) -> dict[str, Any]:
    """Return the fields that we may change. With the user's own strategy, our values may be forbidden."""
    layout = frame.layout
    return {name: value for name, value in frame.fields.items() if not has_registered_values(layout, name)}


# --- scripts ---


def _script(script: Any, fails: Fails) -> Any:
    script = attributes(faults=fewer, nodes=towards(ServerScript.nodes))(script, fails)
    return attributes(faults=each(_fault))(script, fails)


def _fault(fault: Fault, fails: Fails) -> Any:
    times = prefer(1) if fault.times is None else towards(1)
    fault = attributes(times=times, skip=number)(fault, fails)
    return EFFECTS.get(type(fault.effect), unchanged)(fault, fails)


def _changed_message(fault: Any, fails: Fails) -> Any:
    if fault.message == CONNECTION:
        return fault  # It only has an error code.
    if fault.effect.keys() == {"error"}:
        # Of all errors, a program is most likely to get this one from corosync.
        fault = attributes(effect=prefer({"error": int(CsErrorCode.TRY_AGAIN)}))(fault, fails)
    return attributes(effect=_changes(MESSAGES[fault.service, fault.message]))(fault, fails)


def _emitted_event(fault: Any, fails: Fails) -> Any:
    changes = _changes(MESSAGES[fault.service, fault.effect.message])
    return attributes(effect=attributes(count=towards(1), changes=changes))(fault, fails)


def _changes(layout: Layout) -> Simplifier:
    def is_free(key: Any) -> bool:
        if isinstance(key, str):
            return key not in _CODES and not has_registered_values(layout, key)
        return key[0] is Lie.COUNT

    return in_turn(_fewer_changes, lambda changes, fails: entries(changes, filter(is_free, changes), fails))


def _fewer_changes(changes: Changes, fails: Fails) -> Any:
    types = {name: value for name, value in _CMAP_TYPES.items() if value in changes}

    def only(keys: Sequence[Any]) -> Changes:
        return {key: value for key, value in changes.items() if types.get(key, key) in keys}

    return part([key for key in changes if key not in types], fewer, only, fails)


# --- the kinds of step and fault ---

_chunk_size = in_turn(prefer(None), any_value)

STEPS: Final[dict[type, Simplifier]] = {
    Connect: in_turn(attributes(connection=prefer(0)), _buffer_size),
    Handshake: attributes(stay=prefer(False), data=raw_bytes),
    Send: in_turn(
        attributes(
            connection=prefer(0), posts=prefer(1), bells=prefer(1), chunk_size=_chunk_size, reuse=prefer(())
        ),
        _request,
    ),
    Bell: attributes(connection=prefer(0), times=towards(1)),
    Post: attributes(connection=prefer(0), times=towards(1)),
    Poke: attributes(connection=prefer(0), value=number),
    PokeData: attributes(connection=prefer(0), word=number, value=number),
    Truncate: attributes(connection=prefer(0), size=prefer(0)),
    Close: attributes(connection=prefer(0)),
}
"""The simplifier for each kind of step."""

EFFECTS: Final[dict[type, Simplifier]] = {
    dict: _changed_message,
    Emit: _emitted_event,
    Happening: unchanged,
    Act: unchanged,
    float: unchanged,
}
"""The simplifier for a `Fault` with each kind of effect."""
