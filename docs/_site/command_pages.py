"""Generates the reference page and the man page of each subcommand.

This runs before Sphinx collects its documents. It writes to docs/commands/ for the site and to docs/man/ for
the man pages; git ignores both. The synopsis, description and options come from click, so a new subcommand
gets its pages automatically. Man pages cannot link to the manual, so they include the relevant section of it,
with tables converted to definition lists.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

import click

from votequorum_ipc.cli.app import app

DOCS: Final = Path(__file__).parent.parent
PROGRAM: Final = "votequorum-ipc"

_EXAMPLE_SECTIONS: Final = {
    "check": ("operations/checking.md", ""),
    "exporter": ("operations/monitoring.md", "Prometheus"),
    "qdevice": ("operations/quorum-devices.md", "Try it without corosync"),
    "qdevice run": ("operations/quorum-devices.md", "Try it without corosync"),
    "qdevice status": ("troubleshooting.md", "Quorum device problems"),
    "trace": ("protocol/tracing.md", ""),
    "serve": ("operations/cli.md", "serve"),
    "demo": ("operations/cli.md", "serve"),
}
"""The document and heading with the examples for a subcommand. The default is its section in cli.md."""

_RELATED_MAN_PAGES: Final = ("votequorum(5)", "corosync.conf(5)", "corosync-quorumtool(8)")


class CommandPage(NamedTuple):
    words: tuple[str, ...]
    """The path of the subcommand, such as ("qdevice", "run"). Empty for the top-level command."""
    command: click.Command

    @property
    def name(self) -> str:
        """The name of the man page, such as "votequorum-ipc-qdevice-run"."""
        return "-".join((PROGRAM, *self.words))

    @property
    def title(self) -> str:
        """The command line, such as "votequorum-ipc qdevice run"."""
        return " ".join((PROGRAM, *self.words))

    @property
    def description(self) -> str:
        """The first clause of the help, for `whatis`."""
        help_text = _unwrap(self.command.help or "")
        clause = re.split(r"[;:.](?:\s|$)", help_text, maxsplit=1)[0]
        return clause[:1].lower() + clause[1:]


class _Section(NamedTuple):
    heading: str
    body: str


def command_pages() -> list[CommandPage]:
    """Return the pages of the top-level command and all subcommands."""
    return list(_walk((), app))


def _walk(words: tuple[str, ...], command: click.Command) -> Iterator[CommandPage]:
    yield CommandPage(words, command)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            subcommand = command.get_command(context, name)
            assert subcommand is not None, name
            yield from _walk((*words, name), subcommand)


def write_command_pages(*, for_man: bool) -> None:
    """Write docs/man/ or docs/commands/. Unchanged files keep their mtime, so that Sphinx skips them."""
    directory = DOCS / ("man" if for_man else "commands")
    directory.mkdir(exist_ok=True)
    pages = command_pages()
    texts = {f"{page.name}.md": _render(page, pages, for_man=for_man) for page in pages}
    for path in directory.glob("*.md"):
        if path.name not in texts:
            path.unlink()
    for name, text in texts.items():
        path = directory / name
        if not path.exists() or path.read_text(encoding="utf-8") != text:
            # Replace the file atomically, because a concurrent build may be reading it.
            temporary = path.with_suffix(f".{os.getpid()}")
            temporary.write_text(text, encoding="utf-8")
            temporary.replace(path)


def _render(page: CommandPage, pages: list[CommandPage], *, for_man: bool) -> str:
    context = click.Context(page.command, info_name=page.title)
    usage = " ".join(page.command.collect_usage_pieces(context))
    parts = []
    if for_man:
        parts.append("---\norphan: true\n---\n")  # Man pages are not in any toctree.
    parts += [
        f"# {page.title}\n",
        "## Synopsis\n",
        f"```text\n{page.title} {usage}\n```\n",
        "## Description\n",
    ]
    for paragraph in re.split(r"\n\s*\n", (page.command.help or "").strip()):
        parts.append(_paragraph(paragraph))
    parts += _options(page.command, context)
    parts += _subcommands(page, pages, for_man=for_man)
    if for_man:
        parts += _sections_from_manual(page)
        parts += ["## See also\n", _related_man_pages(page, pages)]
    else:
        parts += ["## See also\n", _links_to_manual(page)]
    return "\n".join(parts)


def _paragraph(text: str) -> str:
    if text.lstrip().startswith("\b"):  # click's marker for a paragraph that must not be rewrapped
        lines = [line.strip() for line in text.splitlines()[1:]]
        return "```text\n" + "\n".join(lines) + "\n```\n"
    return _escape(_unwrap(text)) + "\n"


def _options(command: click.Command, context: click.Context) -> Iterator[str]:
    records = []
    for parameter in command.get_params(context):
        record = parameter.get_help_record(context)
        if record:
            records.append(record)
    if records:
        yield "## Options\n"
    for names, text in records:
        yield f"`{names}`\n: {_escape(_unwrap(text))}\n"


def _subcommands(page: CommandPage, pages: list[CommandPage], *, for_man: bool) -> Iterator[str]:
    children = [other for other in pages if other.words and other.words[:-1] == page.words]
    if children:
        yield "## Commands\n"
    for child in children:
        name = f"**{child.name}**(1)" if for_man else f"[{child.title}]({child.name}.md)"
        yield f"{name}\n: {_escape(child.description)}\n"


def _sections_from_manual(page: CommandPage) -> Iterator[str]:
    if not page.words:
        yield "## Exit status\n"
        yield _tables_to_definitions(_exit_status_table())
    _, examples = _find_examples(page)
    if examples is not None:
        yield "## Examples\n"
        promoted = re.sub(r"^##", "#", _strip_links(examples.body), flags=re.MULTILINE)
        yield _tables_to_definitions(promoted)
    json_keys = _find_section("reference/json.md", " ".join(page.words))
    if json_keys is not None:
        yield "## JSON\n"
        yield _tables_to_definitions(_strip_links(json_keys.body))


def _related_man_pages(page: CommandPage, pages: list[CommandPage]) -> str:
    names = []
    for other in pages:
        if other != page and other.words[:-1] == page.words[:-1]:
            names.append(f"{other.name}(1)")
    names += _RELATED_MAN_PAGES
    return ", ".join(f"**{name}**" for name in names) + "\n"


def _links_to_manual(page: CommandPage) -> str:
    document, section = _find_examples(page)
    link = f"../{document}"
    if section:
        link += f"#{_slug(section.heading)}"
    return f"[Examples of {page.title}]({link}), [all commands](../operations/cli.md)\n"


def _find_examples(page: CommandPage) -> tuple[str, _Section | None]:
    """Return the document with the examples for a subcommand, and their section if there is one."""
    name = " ".join(page.words)
    document, heading = _EXAMPLE_SECTIONS.get(name, ("operations/cli.md", name))
    return document, _find_section(document, heading)


def _find_section(document: str, words: str) -> _Section | None:
    """Return the first section of a document whose heading is `words`, or lists them as in "A and B"."""
    if not words:
        return None
    text = (DOCS / document).read_text(encoding="utf-8")
    for heading, body in re.findall(r"^## ([^\n]*)\n(.*?)(?=^## |\Z)", text, re.MULTILINE | re.DOTALL):
        if words in heading.split(" and "):
            return _Section(heading, body)
    return None


def _exit_status_table() -> str:
    text = (DOCS / "operations/cli.md").read_text(encoding="utf-8")
    table = re.search(r"^\| exit status \| meaning \|\n(?:\|.*\n)+", text, re.MULTILINE)
    assert table, "the exit status table is missing from docs/operations/cli.md"
    return table[0]


def _strip_links(text: str) -> str:
    return re.sub(r"\[([^\]]+)\]\([^)\s]+\)", r"\1", text.strip()) + "\n"


def _tables_to_definitions(text: str) -> str:
    """Convert Markdown tables to definition lists, which fit a terminal of any width."""
    return re.sub(r"^\|.*\n\|[-|]+\|\n(?:\|.*\n)+", _table_to_definitions, text, flags=re.MULTILINE)


def _table_to_definitions(table: re.Match[str]) -> str:
    headings, _, *rows = map(_split_cells, table[0].splitlines())
    return "".join(f"{term}\n: {_definition(headings[1:], cells)}\n\n" for term, *cells in rows)


def _split_cells(row: str) -> list[str]:
    return [cell.strip() for cell in re.split(r"(?<!\\)\|", row)[1:-1]]


def _definition(headings: list[str], cells: list[str]) -> str:
    if len(cells) == 1:
        return cells[0]
    return ". ".join(f"*{heading}*: {cell}" for heading, cell in zip(headings, cells, strict=True) if cell)


def _slug(heading: str) -> str:
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def _unwrap(text: str) -> str:
    return " ".join(text.split())


def _escape(text: str) -> str:
    """Escape plain text for Markdown, except for code in backticks."""
    escaped = []
    for piece in re.split(r"(`[^`]+`)", text):
        if not piece.startswith("`"):
            piece = re.sub(r"([\\*_<\[\]])", r"\\\1", piece)
        escaped.append(piece)
    return "".join(escaped)
