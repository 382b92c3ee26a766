"""Check that the commands in the documentation use existing programs, options, targets, modules and files.

Other tests run most of these commands and compare their output. Here we only parse the commands, but we parse
all of them, so new pages and renamed options are covered too.
"""

from __future__ import annotations

import importlib.util
import itertools
import re
import shlex
import tomllib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import click
import pytest

from harness.host import ROOT
from harness.markdown import all_blocks
from votequorum_ipc.cli.app import app

PAGES: Final = sorted(
    page
    for pattern in ("*.md", "docs/**/*.md", "protocol_specs/*.md", "fuzz/**/*.md", "examples/**/*.md")
    for page in ROOT.glob(pattern)
    if not {"commands", "man"} & set(page.parent.parts)
)

NOT_CHECKED: Final = {
    **dict.fromkeys(("apt", "cp", "crm_attribute", "install", "pipx", "systemctl"), "it changes the machine"),
    **dict.fromkeys(("podman",), "a container engine needs an image from a registry"),
    **dict.fromkeys(("curl", "gunicorn", "jq", "prometheus", "uvicorn"), "it may not be installed"),
    **dict.fromkeys(("scp", "ssh"), "it needs another machine"),
    **dict.fromkeys(("gcc", "pytest", "unshare"), "the tests of the fuzzing guides run their examples"),
    **dict.fromkeys(
        (".", "echo", "grep", "printf", "source", "tail", "touch"), "it belongs to the shell or the system"
    ),
}
"""Maps each third-party program to the reason why we don't check its arguments."""


def commands(page: Path) -> Iterator[list[str]]:
    """Yield the arguments of each simple command on a page. In scripts, skip programs that we can't check."""
    for language, text in all_blocks(page.read_text()):
        if language == "sh":
            # Another program's quoted argument may span lines, which can't be parsed one by one.
            lines = [line for line in text.splitlines() if any(program in line for program in CHECKS)]
            words = (words for line in lines for words in _simple_commands(line))
            yield from (each for each in words if Path(each[0]).name in CHECKS)
        elif language == "console":
            prompt = text[:2]
            lines = [line for line in text.splitlines() if prompt in ("$ ", "# ") and line.startswith(prompt)]
            yield from (words for line in lines for words in _simple_commands(line[2:]))


def _simple_commands(line: str) -> Iterator[list[str]]:
    words: list[str] = []
    for word in [*shlex.shlex(line, posix=True, punctuation_chars=True), ";"]:
        if word in ("|", "||", "&&", "&", ";"):
            if words:
                yield words
            words = []
        elif words or not re.match(r"\w+=", word):
            words.append(word)


def check_votequorum_ipc(words: list[str]) -> str:
    """Return a description of the problem with these arguments. The result is empty if they are valid."""
    current: click.Command = app
    while isinstance(current, click.Group) and words and not words[0].startswith("-"):
        found = current.get_command(click.Context(current), words[0])
        if found is None:
            return f"no subcommand {words[0]}"
        current, words = found, words[1:]
    known = {
        option for parameter in current.params for option in (*parameter.opts, *parameter.secondary_opts)
    }
    own = itertools.takewhile(lambda word: word != "--", words)  # The rest is another command.
    given = {word.partition("=")[0] for word in own if re.match(r"--?[a-z]", word)}
    return " ".join(sorted(given - known - {"--help"}))


def check_make(words: list[str]) -> str:
    targets = re.findall(r"^([\w-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    return " ".join(word for word in words if "=" not in word and word not in targets)


def check_pip(words: list[str]) -> str:
    known = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    named = [name for word in words for extras in re.findall(r"\[(.*)\]", word) for name in extras.split(",")]
    return " ".join(name for name in named if name not in known)


def check_python(words: list[str]) -> str:
    if words[0] == "-m":
        return "" if importlib.util.find_spec(words[1]) else f"no module {words[1]}"
    return "" if (ROOT / words[0]).exists() else f"no file {words[0]}"


CHECKS: Final[dict[str, Callable[[list[str]], str]]] = {
    "votequorum-ipc": check_votequorum_ipc,
    "make": check_make,
    "pip": check_pip,
    "python": check_python,
    "python3": check_python,
}


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_documented_commands_are_valid(page: Path) -> None:
    wrong = []
    for program, *arguments in commands(page):
        check = CHECKS.get(program.rpartition("/")[2])
        if check is not None:
            problem = check(arguments)
        else:
            problem = "" if program in NOT_CHECKED or (ROOT / program).exists() else "unknown program"
        wrong += [f"{shlex.join([program, *arguments])}: {problem}"] if problem else []
    assert wrong == []


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_paths_in_documented_commands_exist(page: Path) -> None:
    ours = {path.name for path in ROOT.iterdir() if path.is_dir()} - {"dist", "build"}
    named = {
        word for words in commands(page) for word in words if word.partition("/")[0] in ours and "/" in word
    }
    assert {word for word in named if not word.startswith(".") and not (ROOT / word).exists()} == set()


def test_commands_are_extracted_from_pages() -> None:
    """Both `console` and `sh` code blocks are parsed."""
    found = {page.stem: list(commands(page)) for page in PAGES}
    assert ["pipx", "install", "--global", ".[exporter]"] in found["installing"]
    assert ["votequorum-ipc", "status"] in found["cli"]
    assert ["votequorum-ipc", "monitor", "--live"] in found["monitoring"]


def test_typos_in_documented_commands_are_found() -> None:
    assert check_votequorum_ipc(["status", "--jsn"]) == "--jsn"
    assert check_votequorum_ipc(["stauts"]) == "no subcommand stauts"
    assert check_votequorum_ipc(["cmap", "get", "--binary", "a.key"]) == ""
    assert check_make(["dosc"]) == "dosc"
    assert check_pip([".[liev]"]) == "liev"
    assert check_python(["-m", "fuzzz"]) == "no module fuzzz"
