"""Check that the documentation site covers every public name and every subcommand."""

from __future__ import annotations

import html
import importlib
import inspect
import pkgutil
import re
import runpy
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from harness.host import ROOT
from votequorum_ipc.cli.app import COMMANDS

pytest.importorskip("sphinx")
sys.path.insert(0, str(ROOT / "docs" / "_site"))
try:
    from api_entries import use_original_docstring
    from command_pages import _render, command_pages
finally:
    sys.path.pop(0)

PUBLIC = [
    "",
    ".blocking",
    ".check",
    ".daemon",
    ".fuzzing",
    ".ipc",
    ".qdevice",
    ".strategies",
    ".testing",
    ".wire",
]
DIRECTIVE = re.compile(r"^\.\. (?:auto|py:)(?:class|function|data|exception):: ([\w.]+)", re.MULTILINE)
DOCUMENTED = {
    name
    for page in (ROOT / "docs" / "reference").rglob("*.md")
    for name in DIRECTIVE.findall(page.read_text())
}
MAN_PAGES = [page.name for page in command_pages()]


@pytest.mark.parametrize("module", PUBLIC)
def test_public_names_documented(module: str) -> None:
    path = f"votequorum_ipc{module}"
    names = {f"{path}.{name}" for name in importlib.import_module(path).__all__}
    assert names - DOCUMENTED == set()


def entries(directives: str) -> dict[str, object]:
    """Return the objects that the reference documents with these directives, by name."""
    found = {}
    for page in (ROOT / "docs" / "reference").rglob("*.md"):
        for name in re.findall(rf"^\.\. (?:{directives}):: ([\w.]+)", page.read_text(), re.MULTILINE):
            module, _, attribute = name.rpartition(".")
            found[name] = getattr(pkgutil.resolve_name(module), attribute)
    assert found
    return found


@pytest.mark.extended
def test_constants_have_descriptions() -> None:
    """Otherwise, the entry shows Python's help for `int`, a tuple or a union."""
    for name, value in entries("autodata").items():
        lines: list[str] = []
        use_original_docstring(None, "data", name, value, None, lines)
        assert lines, name


def test_backslashes_are_in_code_spans() -> None:
    """reStructuredText drops a backslash in ordinary text."""
    for name, entry in entries("autoclass|autoexception|autofunction").items():
        members = [value for key, value in inspect.getmembers(entry) if not key.startswith("_")]
        for each in [entry, *members]:
            if callable(each) and "votequorum_ipc" not in str(getattr(each, "__module__", "")):
                continue  # The reference omits the methods that are inherited from other packages.
            prose = re.sub(r"(`+).*?\1", "", each.__doc__ or "", flags=re.DOTALL)
            assert "\\" not in prose, (name, each)


SAMPLE_REFERENCE = """# Reference

<!-- source only -->
Build the site.
<!-- /source only -->

```{eval-rst}
.. autoclass:: votequorum_ipc.TrackFlags
.. automethod:: votequorum_ipc.Cpg.join
.. automethod:: votequorum_ipc.Quorum.trackstart
.. automethod:: votequorum_ipc.Cpg.events
.. automethod:: votequorum_ipc.blocking.Cmap.events
.. automethod:: votequorum_ipc.Cfg.next_event_nowait
.. autofunction:: votequorum_ipc.ipc.connect
.. autodata:: votequorum_ipc.ipc.DEFAULT_MAX_MSG_SIZE
.. autofunction:: votequorum_ipc.testing.simulated_cluster
.. autofunction:: votequorum_ipc.testing.in_place_of_corosync
.. autofunction:: votequorum_ipc.check.replay
```
"""


@pytest.mark.extended
def test_built_entries(tmp_path: Path) -> None:
    docs = tmp_path / "docs"
    shutil.copytree(ROOT / "docs", docs, ignore=shutil.ignore_patterns("commands", "man", "__pycache__"))
    (docs / "index.md").write_text(SAMPLE_REFERENCE)
    (docs / "protocol/frames.md").write_text('# Frames\n\n`connect("cfg")`\n')
    pages = "include_patterns=docs/index.md,docs/protocol/frames.md"
    site = tmp_path / "site"
    subprocess.run(
        [sys.executable, "-m", "sphinx", "-q", "-c", docs, "-D", pages, tmp_path, site], check=True
    )

    text = html.unescape(re.sub(r"<[^>]*>", "", (site / "docs/index.html").read_text()))
    assert r'"name\0"' in text
    assert "The default message size limit" in text
    assert "votequorum_ipc.ipc.connect(" in text
    assert "CHANGES_ONLY = 4" in text
    assert "max_msg_size: int = 8192" in text
    assert "flags: TrackFlags = TrackFlags.CHANGES" in text
    assert "→ AbstractAsyncContextManager[SimulatedCluster]" in text
    assert "→ AbstractContextManager[None]" in text
    assert "→ Iterator[tuple[StoryStep" in text
    assert "→ AsyncIterator[CpgMessage | CpgConfchg | CpgTotemConfchg]" in text
    assert "→ Iterator[KeyChange]" in text
    assert "→ ShutdownNotification | None" in text
    assert "Build the site" not in text
    assert "index.html#votequorum_ipc.ipc.connect" in (site / "docs/protocol/frames.html").read_text()


def test_unpublished_security_findings_are_not_on_site() -> None:
    """They describe bugs in corosync and libqb that have not been reported upstream."""
    from sphinx.util.matching import get_matching_files
    from sphinx.util.tags import Tags

    conf = runpy.run_path(str(ROOT / "docs/conf.py"), {"tags": Tags()})
    pages = list(get_matching_files(ROOT, conf["include_patterns"], conf["exclude_patterns"]))
    assert "fuzz/README.md" in pages
    assert [page for page in pages if page.startswith("fuzz/findings/")] == []
    # Sphinx copies a linked file to the site even if it is not a page.
    assert [page for page in pages if re.search(r"\]\([^)]*findings/", (ROOT / page).read_text())] == []


@pytest.mark.extended
def test_names_in_tables_are_searchable(tmp_path: Path) -> None:
    """The line breaks that we allow inside a name must not split it in the search index."""
    (tmp_path / "conf.py").write_text(
        f"import sys; sys.path.insert(0, {str(ROOT / 'docs' / '_site')!r})\n"
        "from code_links import link_code\n"
        "def setup(app): app.connect('doctree-resolved', link_code)\n"
    )
    (tmp_path / "index.rst").write_text("Names\n=====\n\n.. csv-table::\n\n   ``QUORUM_NODE_ID=<id>``\n")
    site = tmp_path / "site"
    subprocess.run([sys.executable, "-m", "sphinx", "-q", tmp_path, site], check=True)
    assert '"quorum_node_id"' in (site / "searchindex.js").read_text()
    assert "QUORUM_<wbr>NODE_<wbr>ID=&lt;id&gt;" in (site / "index.html").read_text()


def test_subcommands_have_pages() -> None:
    pages = {page.words for page in command_pages()}
    assert {(name,) for name in COMMANDS} <= pages
    assert ("qdevice", "run") in pages


@pytest.mark.parametrize("page", command_pages(), ids=MAN_PAGES)
def test_every_cli_option_is_documented(page) -> None:
    text = _render(page, command_pages(), for_man=False)
    terms = " ".join(re.findall(r"^`(-.*)`\n: ", text, re.MULTILINE))
    options = [each for each in page.command.params if isinstance(each, click.Option) and not each.hidden]
    names = {"--help", *(name for option in options for name in option.opts)}
    assert names - set(re.findall(r"--?[\w-]+", terms)) == set()


@pytest.fixture(scope="module")
def man_pages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the man pages in the same way as `make man`."""
    directory = tmp_path_factory.mktemp("man")
    command = [sys.executable, "-m", "sphinx", "-q", "-c", "docs", "-b", "man", "-t", "man", "-W"]
    subprocess.run([*command, "-d", str(directory / "doctrees"), ".", str(directory)], cwd=ROOT, check=True)
    return directory


def _pages(directory: Path) -> Iterator[tuple[str, str]]:
    """The name and the file of each man page."""
    for name in MAN_PAGES:
        yield name, str(directory / f"{name}.1")


@pytest.mark.extended
def test_man_pages_have_no_warnings(man_pages: Path) -> None:
    if shutil.which("man") is None:
        pytest.skip("man is not installed (apt install man-db)")
    environment = {"PATH": "/usr/bin:/bin", "MANWIDTH": "80", "LC_ALL": "C.UTF-8"}
    for name, page in _pages(man_pages):
        argv = ["man", "--warnings", "--no-justification", "-E", "UTF-8", "-l", page]
        shown = subprocess.run(argv, capture_output=True, text=True, check=False, env=environment)
        assert (name, shown.stderr, shown.returncode) == (name, "", 0)
        assert re.search(rf"^NAME\n +{name} +- ", shown.stdout, re.MULTILINE)
        assert "\nSYNOPSIS\n" in shown.stdout, name


@pytest.mark.extended
def test_man_pages_have_whatis_entry(man_pages: Path) -> None:
    if shutil.which("lexgrog") is None:
        pytest.skip("lexgrog is not installed (apt install man-db)")
    for name, page in _pages(man_pages):
        found = subprocess.run(["lexgrog", page], capture_output=True, text=True, check=False)
        assert f'"{name} - ' in found.stdout


def test_json_section_matches_command() -> None:
    """The section on `qdevice run` belongs to neither `qdevice` nor `run`."""
    pages = command_pages()
    matches = [page.words for page in pages if "`left_behind`" in _render(page, pages, for_man=True)]
    assert matches == [("qdevice", "run")]
