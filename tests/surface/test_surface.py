"""Everything in the released public interface still works in this checkout."""

from __future__ import annotations

import pytest

from . import present, public, released
from .compare import additions, breaks, signatures

BEFORE = """
votequorum_ipc.Thing(name, size=...)
await votequorum_ipc.Thing.close()
json status: quorum.quorate
votequorum-ipc status, not quorate: exit 2
"""
EXTENDED = BEFORE.replace("size=...", "size=..., colour=...") + "votequorum_ipc.Other\n"


@pytest.mark.slow
def test_no_breaking_changes():
    assert sorted(breaks(released(), present())) == [], (
        "these changes break the released interface; restore each item, or see CONTRIBUTING.md"
    )


@pytest.mark.extended
def test_public_items_are_recorded():
    """Event streams are exempt, because it depends on timing which events they contain."""
    streams = ("json monitor", "json qdevice run")
    unrecorded = [item for item in additions(released(), public()) if not item.startswith(streams)]
    assert unrecorded == [], (
        "unrecorded public items; remove them from the manual, or record them with `python -m tests.surface`"
    )


def test_new_names_and_parameters_are_detected():
    assert list(additions(signatures(BEFORE), signatures(EXTENDED))) == [
        "votequorum_ipc.Thing: parameter colour",
        "votequorum_ipc.Other",
    ]


@pytest.mark.parametrize(
    ("line", "instead", "said"),
    [
        ("Thing(name, size=...)", "Thing(name)", "narrowed: votequorum_ipc.Thing: no parameter size"),
        (
            "Thing(name, size=...)",
            "Thing(name, size)",
            "narrowed: votequorum_ipc.Thing: size is now required",
        ),
        ("Thing(name, size=...)", "Thing(size=..., name=...)", "name is no longer parameter 1"),
        ("quorum.quorate", "quorum.state", "removed: json status: quorum.quorate"),
        ("exit 2", "exit 1", "removed: votequorum-ipc status, not quorate: exit 2"),
    ],
)
def test_removed_or_narrowed_api_is_detected(line, instead, said):
    found = breaks(signatures(BEFORE), signatures(BEFORE.replace(line, instead)))
    assert said in "\n".join(found)


def test_adding_to_api_is_not_a_breaking_change():
    assert list(breaks(signatures(BEFORE), signatures(EXTENDED))) == []
