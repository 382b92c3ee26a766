"""Lists the items of the public interface.

Names come from the manual and the examples, and options come from click. To find the items that only appear
at run time (JSON keys, exit codes, metrics and the environment variables passed to commands), we run commands
against a simulated cluster.
"""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import importlib
import inspect
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import click
from click.testing import CliRunner
from construct import Construct

import votequorum_ipc
import votequorum_ipc_pytest
from votequorum_ipc.cli.app import app
from votequorum_ipc.wire import SERVICES, Layout, ServiceMessages

PACKAGE: Final = "votequorum_ipc"
COMMAND: Final = "votequorum-ipc"

ROOT: Final = Path(__file__).parents[2]
MANUAL: Final = (
    "README.md",
    "docs/*/**/*.md",
    "docs/installing.md",
    "docs/troubleshooting.md",
    "examples/**/*.py",
    "fuzz/README.md",
    "protocol_specs/*.md",
)

FULL_NAME: Final = re.compile(rf"\b{PACKAGE}(?:\.[A-Za-z]\w*)+")
SHORT_NAME: Final = re.compile(r"`([a-z]\w*(?:\.[A-Za-z]\w*)+)`")
"""A name without the package's, such as `ipc.connect`. `names` skips the matches that don't exist."""

IMPORT: Final = re.compile(rf"from ({PACKAGE}[\w.]*) import (\([^)]*\)|[\w, ]+)")

SANITIZER_VARIABLE: Final = re.compile(r"\b[A-Z]+SAN_OPTIONS\b")

ASKED: Final = (
    *("status", "links", "health", "setvotes 2 2", "setexpected 5", "qdevice status"),
    *("cmap get quorum.provider", "cmap list quorum.provider"),
)
"""The commands whose JSON output we inspect."""

MONITOR_ATTEMPTS: Final = 10

CONFIGURATION: Final = """
totem {
  version: 2
}
nodelist {
  node {
    nodeid: 1
    ring0_addr: 192.0.2.1
  }
  node {
    nodeid: 2
    ring0_addr: 192.0.2.2
  }
}
quorum {
  provider: corosync_votequorum
}
"""
"""The configuration file that we pass to `check`."""


# --- names ---


def names(paths: Iterable[str]) -> Iterator[str]:
    """Yield the names that can be imported, with their parameters, and the members of classes."""
    for path in paths:
        home, _, name = path.rpartition(".")
        try:
            value = getattr(importlib.import_module(home), name)
        except (ImportError, AttributeError):
            continue
        if inspect.ismodule(value):
            continue
        # Of our construct classes, only the constructors are documented.
        if inspect.isclass(value) and not issubclass(value, Construct):
            yield from members(path, value)
        else:
            yield described(path, value)


def manual_pages() -> Iterator[str]:
    """Yield the text of each page and example."""
    for pattern in MANUAL:
        for page in ROOT.glob(pattern):
            yield page.read_text(encoding="utf-8")


def public_names() -> Iterator[str]:
    """Yield every name that the manual shows, the top-level exports, and the definition of every message."""
    for text in manual_pages():
        yield from FULL_NAME.findall(text)
        yield from (f"{PACKAGE}.{name}" for name in SHORT_NAME.findall(text))
        for home, imported in IMPORT.findall(text):
            yield from (f"{home}.{name}" for name in re.findall(r"\w+", imported))
    yield from (f"{PACKAGE}.{name}" for name in votequorum_ipc.__all__)
    for service in SERVICES:
        module = importlib.import_module(f"{PACKAGE}.wire.{service}")
        for name, value in vars(module).items():
            if isinstance(value, Layout | ServiceMessages) and not name.startswith("_"):
                yield f"{module.__name__}.{name}"


def members(path: str, value: type) -> Iterator[str]:
    """Yield a class's constructor, its exception bases or enum values, and its attributes."""
    yield path if issubclass(value, enum.Enum) else described(path, value)
    if issubclass(value, Exception):
        yield from (f"except {base.__name__} catches {path}" for base in value.__mro__[1:-2])
    if issubclass(value, enum.Enum):
        yield from (f"{path}.{name} = {member.value!r}" for name, member in value.__members__.items())
    for name in sorted(attributes(value)):
        if not name.startswith("_"):
            yield described(f"{path}.{name}", inspect.getattr_static(value, name, None))
    for name, annotation in fields(value).items():
        # Record only the container type. Callers use all tuples alike, but a mapping differently.
        container = annotation.partition("[")[0]
        yield f"{path}.{name} is a {container}"


def fields(cls: type) -> dict[str, str]:
    """The public fields of a dataclass or a named tuple, with their annotations."""
    if not (dataclasses.is_dataclass(cls) or hasattr(cls, "_fields")):
        return {}
    found = {
        name: getattr(kind, "__forward_arg__", str(kind))  # A named tuple wraps its annotations.
        for base in cls.__mro__
        for name, kind in inspect.get_annotations(base).items()
    }
    return {name: kind for name, kind in found.items() if not name.startswith("_") and "ClassVar" not in kind}


def attributes(cls: type) -> set[str]:
    """Return the attributes that this package defines on a class or its bases, or sets in `__init__`."""
    found: set[str] = set()
    for base in cls.__mro__:
        if base.__module__.startswith(PACKAGE):
            found |= {*vars(base), *inspect.get_annotations(base)}
            with contextlib.suppress(OSError, TypeError):  # a dataclass has no source for it
                source = inspect.getsource(inspect.getattr_static(base, "__init__"))
                found |= {*re.findall(r"^\s+self\.(\w+)(?:: .*)? = ", source, re.M)}
    return found - set(getattr(cls, "__members__", ()))


def described(path: str, value: Any) -> str:
    """Format a name with its parameters.

    Defaults are shown as "=...", and coroutines are prefixed by "await".
    """
    function = inspect.unwrap(getattr(value, "__func__", value))
    if not callable(function) or getattr(function, "__module__", "").startswith("typing"):
        return path
    try:
        signature = inspect.signature(function)
    except ValueError:
        return path
    bare = [
        each.replace(annotation=each.empty, default=each.default if each.default is each.empty else ...)
        for each in signature.parameters.values()
        if each.name not in ("self", "cls") and not each.name.startswith("_")
    ]
    text = str(signature.replace(parameters=bare, return_annotation=signature.empty))
    awaited = "await " if inspect.iscoroutinefunction(function) else ""
    return f"{awaited}{path}{text.replace('=Ellipsis', '=...')}"


def variables() -> Iterator[str]:
    """The environment variables that the package reads.

    It takes the names of the sanitizers' variables from tables. Those that the manual shows are public.
    """
    documented = {name for page in manual_pages() for name in SANITIZER_VARIABLE.findall(page)}
    for source in Path(votequorum_ipc.__file__).parent.rglob("*.py"):
        text = source.read_text()
        found = re.findall(r"""environ(?:ment)?(?:\.get\(|\[)"(\w+)\"""", text)
        found += [name for name in documented if f'"{name}"' in text]
        yield from (f"reads {name}" for name in found)


# --- the command ---


def options(command: click.Command, words: str = COMMAND) -> Iterator[str]:
    """Yield the subcommands, arguments and options, including their choices and whether they are required."""
    yield words
    for number, parameter in enumerate(command.params):
        is_option = isinstance(parameter, click.Option)
        spellings = [*parameter.opts, *parameter.secondary_opts] if is_option else [f"argument {number}"]
        yield from (f"{words} {spelling}" for spelling in spellings)
        if parameter.required:
            yield f"{words} needs {spellings[0]}"
        if isinstance(parameter.type, click.Choice):
            yield from (f"{words} {spellings[0]} {choice}" for choice in parameter.type.choices)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            below = command.get_command(context, name)
            assert below is not None, name
            yield from options(below, f"{words} {name}")


class Background:
    """A command that keeps running, with its output in a file."""

    def __init__(self, folder: str, *words: str) -> None:
        self._output = Path(folder, "-".join(words[:2]))
        command = [sys.executable, "-m", PACKAGE, *words]
        with self._output.open("w") as file:
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=file, stderr=file, text=True
            )

    def type(self, line: str) -> None:
        """Write a line to the command's stdin."""
        assert self._process.stdin
        print(line, file=self._process.stdin, flush=True)

    def lines(self, until: str = "", seconds: float = 30) -> list[str]:
        """Wait until the output contains `until` or the timeout expires, and return the output's lines."""
        end = time.monotonic() + seconds
        while until not in (text := self._output.read_text()) and time.monotonic() < end:
            time.sleep(0.05)
        return text.splitlines()

    def close(self) -> None:
        """Terminate the command."""
        self._process.terminate()
        self._process.communicate()


def at_work() -> Iterator[str]:
    """Yield the output keys and exit codes of commands while a simulated cluster loses quorum and stops."""
    prefix = f"surface-{os.getpid()}"
    there = ("--address", f"@{prefix}-{{service}}")
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:

        def start(*words: str) -> Background:
            return stack.enter_context(contextlib.closing(Background(folder, *words)))

        serve = start("serve", "--prefix", prefix, "--device", "1")
        serve.lines("members 1 2 3")
        hook = ("--shell", "--exec", "env >&2")
        device = start("qdevice", "run", "--name", "surface", "--json", "--state-dir", folder, *hook, *there)
        device.lines('"vote": true')
        has_hook = f"{COMMAND} monitor --exec" in {*options(app)}
        # `monitor` omits the links from its first line if querying them takes too long.
        for _ in range(MONITOR_ATTEMPTS):
            monitor = start("monitor", "--json", *there, *(hook if has_hook else ()))
            if any('"latency_ave"' in line for line in monitor.lines('"event": "status"')):
                break
            monitor.close()
        yield from exit_codes("quorate", there)
        file = Path(folder, "corosync.conf")
        file.write_text(CONFIGURATION)
        yield from keys_of("check", run("check", str(file), "--json", "--down", "0.01").output.splitlines())
        yield from metrics(run("exporter", "--once", *there).output)
        for words in ASKED:
            state = ("--state-dir", folder) if words == "qdevice status" else ()
            yield from keys_of(words, run(*words.split(), "--json", *state, *there).output.splitlines())
        monitor.lines('"event": "node_votes"')
        device.close()
        serve.type("down 2 3")
        for event in ("quorum", "qdevice", "link"):
            monitor.lines(f'"event": "{event}"')
        yield from exit_codes("not quorate", there)
        serve.type("exit")
        yield from keys_of("monitor", monitor.lines('"for": "lost"' if has_hook else '"error"'))
        yield from exit_codes("no daemon", there)
        yield from keys_of("", run("status", "--json", *there).output.splitlines())
        yield from keys_of("qdevice run", device.lines())
        given = re.findall(r"^((?:QDEVICE|QUORUM)_\w+)=", "\n".join(device.lines() + monitor.lines()), re.M)
        yield from (f"gives {name}" for name in given)
    yield f"{COMMAND}, wrong usage: exit {run('--wrong').exit_code}"


def run(*words: str) -> Any:
    """Run a command to completion, and return its result."""
    return CliRunner().invoke(app, words)


def exit_codes(state: str, there: tuple[str, ...]) -> Iterator[str]:
    """Yield the exit codes of `status` and similar commands for one state of the cluster."""
    for name in ("status", "links", "health"):
        if name in app.list_commands(click.Context(app)):
            yield f"{COMMAND} {name}, {state}: exit {run(name, *there).exit_code}"


def metrics(text: str) -> Iterator[str]:
    """Each metric with its labels."""
    for name, labels in re.findall(r"^(\w+)(?:\{(.*)\})? \S+$", text, re.M):
        yield f"metric {name}{{{','.join(re.findall('([a-z_]+)=', labels))}}}"


def keys_of(words: str, lines: list[str]) -> Iterator[str]:
    """Yield the keys in lines of JSON output. An event's keys are listed under the name of the event."""
    for line in lines:
        if line.startswith(("{", "[")):
            value = json.loads(line)
            event = f" {value['event']}" if "event" in value else ""
            yield from (f"json {words}{event}: {key}" for key in keys(value))


def keys(value: Any, path: str = "") -> Iterator[str]:
    """The path of every key, such as `members[].name`."""
    if isinstance(value, dict):
        for key, below in value.items():
            yield f"{path}{key}"
            yield from keys(below, f"{path}{key}.")
    elif isinstance(value, list):
        for below in value:
            yield from keys(below, f"{path.removesuffix('.')}[].")


def surface() -> list[str]:
    """Every public item, sorted."""
    fixtures = re.findall(r"^@pytest\.fixture.*\ndef (\w+)", inspect.getsource(votequorum_ipc_pytest), re.M)
    found = {*names(public_names()), *variables(), *options(app), *at_work()}
    return sorted(found | {f"fixture {name}" for name in fixtures})
