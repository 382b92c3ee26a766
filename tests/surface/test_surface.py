"""Everything in the released public interface still works in this checkout."""

from __future__ import annotations

import pytest

from . import present, released
from .compare import breaks, signatures

BEFORE = """
votequorum_ipc.Thing(name, size=...)
await votequorum_ipc.Thing.close()
json status: quorum.quorate
votequorum-ipc status, not quorate: exit 2
"""


def test_no_breaking_changes():
    assert sorted(breaks(released(), present())) == [], "give it back, or an earlier name for it"


@pytest.mark.parametrize(
    ("line", "instead", "said"),
    [
        ("Thing(name, size=...)", "Thing(name)", "narrowed: votequorum_ipc.Thing: no parameter size"),
        ("Thing(name, size=...)", "Thing(name, size)", "narrowed: votequorum_ipc.Thing: size is needed now"),
        ("Thing(name, size=...)", "Thing(size=..., name=...)", "name is no longer parameter 1"),
        ("quorum.quorate", "quorum.state", "removed: json status: quorum.quorate"),
        ("exit 2", "exit 1", "removed: votequorum-ipc status, not quorate: exit 2"),
    ],
)
def test_removed_or_narrowed_api_is_detected(line, instead, said):
    found = breaks(signatures(BEFORE), signatures(BEFORE.replace(line, instead)))
    assert said in "\n".join(found)


def test_adding_to_api_is_not_a_breaking_change():
    more = BEFORE.replace("size=...", "size=..., colour=...") + "votequorum_ipc.Other\n"
    assert list(breaks(signatures(BEFORE), signatures(more))) == []
