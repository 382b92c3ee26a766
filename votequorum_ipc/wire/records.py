"""The named tuples that `Layout.decode` returns."""

from __future__ import annotations

import operator
import re
import weakref
from collections import namedtuple
from typing import Any

_record_types: weakref.WeakValueDictionary[tuple[str, tuple[str, ...]], type] = weakref.WeakValueDictionary()


def record_type(title: str, fields: tuple[str, ...]) -> Any:
    """Return the named tuple class for a message.

    The class isn't an attribute of any module, so `pickle` can't find it by name. Instead, unpickling an
    instance calls this function to get the class.
    """
    record = _record_types.get((title, fields))
    if record is None:
        record = _create_record_type(title, fields)
        _record_types[title, fields] = record
    return record


def _create_record_type(title: str, fields: tuple[str, ...]) -> type:
    name = re.sub(r"\W|^(?=\d)", "_", title)
    record = namedtuple(name, fields, rename=True)  # type: ignore[misc]
    for index, field in enumerate(fields):
        if not hasattr(record, field):
            # `namedtuple` has renamed a field such as "from" or "_reserved".
            setattr(record, field, property(operator.itemgetter(index)))

    def reduce(self: tuple[Any, ...]) -> tuple[Any, ...]:
        return _restore, (title, fields, tuple(self))

    record.__reduce__ = reduce  # type: ignore[assignment, method-assign]
    return record


def _restore(title: str, fields: tuple[str, ...], values: tuple[Any, ...]) -> Any:
    return record_type(title, fields)(*values)
