"""The strategies' caches must not keep every layout alive."""

import gc
import weakref

import construct as c

from votequorum_ipc.strategies import fields_of
from votequorum_ipc.strategies.mutations import mutation_sites
from votequorum_ipc.strategies.values import with_matching_counts
from votequorum_ipc.wire import ServiceMessages


def use_new_layout():
    """Put a layout into each cache, and return a weak reference to its struct."""
    layout = ServiceMessages("dropped").request("put", 1, "a" / c.Int8un)
    fields_of(layout)
    values = with_matching_counts(layout.construct, {"a": 1})
    list(mutation_sites(layout, layout.encode(**values)))
    return weakref.ref(layout.construct)


def test_dropped_layout_is_freed():
    first = use_new_layout()
    for _ in range(300):
        use_new_layout()
    gc.collect()
    assert first() is None


def test_dropped_record_type_is_freed():
    layout = ServiceMessages("dropped").request("once", 1, "only_here" / c.Int8un)
    record_type = weakref.ref(type(layout.decode(layout.encode(only_here=1))))
    del layout
    gc.collect()
    assert record_type() is None
