"""Tests that the specification matches the message definitions and the recorded frames."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from protocol_specs import generate
from protocol_specs.generate import DOCUMENTS, MarkerError, path, regenerate, undescribed_fields
from votequorum_ipc.wire import ServiceMessages


@pytest.mark.parametrize("name", DOCUMENTS)
def test_document_is_up_to_date(name: str) -> None:
    text = path(name).read_text()
    assert regenerate(text) == text, "run python -m protocol_specs.generate"


def test_all_messages_documented() -> None:
    assert generate.missing() == []


@pytest.mark.parametrize("name", DOCUMENTS)
def test_cross_references_resolve(name: str) -> None:
    for document, anchor in re.findall(r"\]\(([\w-]*\.md)?#([^)]*)\)", path(name).read_text()):
        target = path(document.removesuffix(".md") if document else name).read_text()
        headings = re.findall(r"^#+ (.*)$", target, re.MULTILINE)
        assert anchor in {re.sub(r"[^\w -]", "", h).lower().replace(" ", "-") for h in headings}, anchor


def test_outdated_spec_page_is_regenerated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in DOCUMENTS:
        (tmp_path / f"{name}.md").write_text(path(name).read_text())
    monkeypatch.setattr(generate, "DIRECTORY", tmp_path)
    changed = tmp_path / "quorum.md"
    good = changed.read_text()
    changed.write_text(good.replace("| 24 | uint32 | `quorate` |", "| 28 | uint32 | `quorate` |"))
    assert changed.read_text() != good
    with pytest.raises(SystemExit, match=r"quorum\.md is out of date"):
        generate.main(["--check"])
    assert changed.read_text() != good
    generate.main([])
    assert changed.read_text() == good
    generate.main(["--check"])


def test_dump_omits_unused_members() -> None:
    text = regenerate("<!-- frame: cpg / membership response / one member -->\n<!-- /frame -->")
    assert "member_list[0].nodeid = 1" in text
    assert "0038  … 9192 unused bytes\n```" in text


def test_undocumented_field_is_detected() -> None:
    block = "<!-- layout: quorum / getquorate response -->\n{}<!-- /layout -->"
    assert "if so" in regenerate(block.format("| | | `quorate` | if so |\n"))
    assert undescribed_fields(regenerate(block.format("| | | `quorate` | if so |\n"))) == []
    [complaint] = undescribed_fields(regenerate(block.format("")))
    assert "quorum / getquorate response: the field `quorate` has no description" in complaint


def test_spec_build_fails_if_a_field_is_undocumented(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in DOCUMENTS:
        (tmp_path / f"{name}.md").write_text(path(name).read_text())
    monkeypatch.setattr(generate, "DIRECTORY", tmp_path)
    document = tmp_path / "quorum.md"
    row = next(line for line in document.read_text().splitlines() if "| `quorate` |" in line)
    empty = row[: row.index("| `quorate` |")] + "| `quorate` | |"
    document.write_text(document.read_text().replace(row, empty))
    for arguments in ([], ["--check"]):
        with pytest.raises(SystemExit, match="the field `quorate` has no description"):
            generate.main(arguments)


@pytest.mark.parametrize("text", ["layout: quorum / nothing", "layout: quorum", "nonsense: x"])
def test_generator_rejects_invalid_directive(text: str) -> None:
    kind = text.split(":")[0]
    with pytest.raises(MarkerError):
        regenerate(f"<!-- {text} -->\n<!-- /{kind} -->")


def test_unclosed_marker_is_rejected() -> None:
    """Otherwise, the text up to the end of the next block would be overwritten."""
    marker = "<!-- layout: quorum / getquorate response -->\n"
    with pytest.raises(MarkerError, match="add <!-- /layout -->"):
        regenerate(f"{marker}Some text.\n{marker}<!-- /layout -->")


@pytest.mark.parametrize(("service", "document"), [("cfg", "cfg.md"), ("setup", "libqb-ipc.md")])
def test_missing_markers_are_shown(service: str, document: str, monkeypatch: pytest.MonkeyPatch) -> None:
    dummy = ServiceMessages("dummy").request("dummy", 99)
    monkeypatch.setattr(generate, "SERVICES", {service: [dummy]})
    table, example = generate.missing()
    assert table.startswith(f"protocol_specs/{document}: ")
    assert table.endswith(f"\n<!-- layout: {service} / dummy request -->\n<!-- /layout -->")
    assert example.startswith(f"protocol_specs/{document}: ")
    assert example.endswith(f"\n<!-- frame: {service} / dummy request / CASE -->\n<!-- /frame -->")


@pytest.mark.parametrize(
    ("since", "is_required"),
    [("", True), ("3.1.7", True), ("3.1.10", False), ("3.2.0", False)],
)
def test_frame_required_if_recordable(since: str, is_required: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    dummy = ServiceMessages("dummy").request("dummy", 99, since=since)
    monkeypatch.setattr(generate, "SERVICES", {"cfg": [dummy]})
    assert any("frame" in problem for problem in generate.missing()) == is_required
