"""The command itself: usage, exit codes, and messages when something is missing or not allowed."""

from __future__ import annotations

import json
import modulefinder
import os
import pty
import select
import shlex
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

import votequorum_ipc as library
from harness.backends import LOOPS_IMPORTED, WATCH_IMPORTS
from harness.config import Config
from harness.daemon import Daemon
from harness.host import ROOT
from harness.skipping import NOBODY
from harness.waiting import DEADLINE
from tests.conftest import StartDaemon
from votequorum_ipc.cli.app import COMMANDS, app
from votequorum_ipc.cli.common import json_text, printable
from votequorum_ipc.testing import ClusterConfig, NodeConfig, simulated_cluster_in_thread

from .command import COMMAND, ENVIRONMENT, Result, as_nobody, run_cli, start, votequorum_ipc

ALL = ["status", "monitor", "setexpected", "setvotes"]


def python(code: str, *arguments: str) -> Result:
    argv = [sys.executable, "-c", code, *arguments]
    return subprocess.run(
        argv, capture_output=True, text=True, timeout=DEADLINE, env=ENVIRONMENT, check=False
    )


def call(name: str) -> list[str]:
    """Return a valid argument list for the given subcommand."""
    return [name, *{"setexpected": ["1"], "setvotes": ["1", "1"]}.get(name, [])]


@pytest.mark.parametrize("name", [name for name in ALL if name != "monitor"])
def test_commands_exit_1_if_no_daemon_is_listening(name: str) -> None:
    result = run_cli(*call(name), "--json", "--address", "@nothing-listens-here")
    assert result.returncode == 1
    error = json.loads(result.stdout)["error"]
    assert (error["code"], error["number"]) == ("LIBRARY", 2)
    assert "nothing is listening on the abstract socket 'nothing-listens-here'" in error["message"]
    assert result.stderr == f"votequorum-ipc: {error['message']}\n"


@pytest.mark.parametrize("address", ["", "@", "@" + "x" * 108, "/" + "x" * 96 + "/{service}"])
@pytest.mark.parametrize(
    "words",
    [
        *(call(name) for name in ALL),
        ["qdevice", "run", "--name", "x", "--exec", "true"],
        ["qdevice", "status"],
        ["qdevice", "unregister"],
    ],
    ids=lambda words: " ".join(words[:2]),
)
def test_invalid_address_is_usage_error(words: list[str], address: str) -> None:
    result = CliRunner().invoke(app, [*words, "--json", "--address", address])
    assert result.exit_code == os.EX_USAGE
    assert "Invalid value for '--address': " in result.output
    shown = address.removeprefix("@").replace("{service}", "votequorum")
    assert f"must be 1 to 107 bytes long and must not contain NUL, got {shown!r}" in result.output


def test_killed_daemon_is_reported_as_not_running(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config())
    daemon.kill()
    result = votequorum_ipc(daemon, "status")
    assert (result.returncode, result.stdout) == (1, "")
    assert "corosync is not running here" in result.stderr


@pytest.mark.parametrize("name", ALL)
def test_access_error_suggests_adding_the_uid(daemon: Daemon, name: str) -> None:
    result = as_nobody(daemon, *call(name), "--json")
    assert result.returncode == 1, result.stderr
    error = json.loads(result.stdout)["error"]
    assert (error["code"], error["number"]) == ("ACCESS", 11)
    assert f"'uid: {NOBODY}' and '}}', each on its own line" in result.stderr


@pytest.mark.parametrize(
    "arguments",
    [
        ["nonsense"],
        ["status", "--nonsense"],
        ["status", "--timeout", "0"],
        ["status", "--timeout", "nan"],
        ["setexpected"],
        ["setexpected", "0"],
        ["setexpected", "many"],
        ["setvotes", "1"],
        ["run"],
        ["run", "--", ""],
        ["run", "--fenced", "true"],
        ["setvotes", "0", "1"],
        ["setvotes", "1", "-1"],
        ["setvotes", "1", "4294967296"],
    ],
)
def test_usage_errors_exit_64(arguments: list[str], unused_address: str) -> None:
    command, *rest = arguments
    result = run_cli(command, "--address", unused_address, *rest)
    assert (result.returncode, result.stdout) == (64, "")
    assert "Usage: votequorum-ipc" in result.stderr


@pytest.mark.parametrize("package", ["click", "rich"])
def test_missing_cli_extra_is_reported(package: str) -> None:
    code = f"import sys; sys.modules['{package}'] = None; from votequorum_ipc.cli import main; main()"
    result = python(code, "status")
    assert (result.returncode, result.stdout) == (1, "")
    assert f"requires {package}" in result.stderr
    assert "'.[cli]'" in result.stderr


def test_library_imports_no_click_or_rich() -> None:
    code = "import sys, votequorum_ipc.node.watch; print({'click', 'rich'} & {*sys.modules})"
    assert python(code).stdout == "set()\n"


def test_subcommands_are_imported_lazily() -> None:
    code = (
        "import sys; from votequorum_ipc.cli.app import app\n"
        "try: app(['status', '--json', '--address', '@nothing-listens-here'])\n"
        "except SystemExit: print({'votequorum_ipc.cli.setvotes'} & {*sys.modules})"
    )
    assert python(code).stdout.splitlines()[-1] == "set()"


@pytest.mark.parametrize("command", ["status", "links"])
def test_json_output_does_not_import_rich(command: str) -> None:
    code = (
        "import sys; from votequorum_ipc.cli import main\n"
        "try: main()\n"
        "except SystemExit as stop: print(stop.code, 'rich' in sys.modules)"
    )
    with simulated_cluster_in_thread(nodes=3) as cluster:
        result = python(code, command, "--json", "--address", cluster.address(1))
    assert result.stdout.splitlines()[-1] == "0 False"


def test_one_shot_commands_import_no_event_loop() -> None:
    asked = "status,setexpected 1,setvotes 1 1,cmap list,links,qdevice status,qdevice unregister"
    code = (
        f"{WATCH_IMPORTS}from votequorum_ipc.cli import main\n"
        f"for words in {asked.split(',')}:\n"
        "    sys.argv[1:] = [*words.split(), '--address', '@nothing-listens-here']\n"
        "    try: main()\n"
        f"    except SystemExit: print('\\n' + words, {LOOPS_IMPORTED})"
    )
    printed = python(code).stdout.splitlines()
    assert [words for words in asked.split(",") if f"{words} set()" not in printed] == []


def test_import_does_not_change_click_exit_codes(unused_address: str) -> None:
    """Our usage errors exit with 64, but those of other click programs still exit with 2."""
    assert CliRunner().invoke(app, ["cmap", "get", "--address", unused_address]).exit_code == 64
    assert CliRunner().invoke(click.Command("other"), ["--nonsense"]).exit_code == 2


@pytest.mark.parametrize(
    ("module", "names"),
    [("app.py", set(COMMANDS)), ("qdevice/__init__.py", {"run", "status", "unregister"})],
)
def test_modulefinder_finds_subcommands(module: str, names: set[str]) -> None:
    """PyInstaller looks for imports in bytecode, as modulefinder does."""
    path = Path(library.__file__).parent / "cli" / module
    code = compile(path.read_text(), path, "exec")
    imported = set()
    for kind, arguments in modulefinder.ModuleFinder().scan_opcodes(code):
        if kind == "relative_import" and arguments[0] == 1 and not arguments[2]:
            imported.update(arguments[1])
    assert imported == names


def test_version_matches_library() -> None:
    assert run_cli("--version").stdout == f"votequorum-ipc, version {library.__version__}\n"


def test_help_does_not_import_subcommands() -> None:
    code = (
        "import sys; from votequorum_ipc.cli.app import COMMANDS, app\n"
        "app(['--help'], standalone_mode=False)\n"
        "print([name for name in COMMANDS if f'votequorum_ipc.cli.{name}' in sys.modules])"
    )
    *lines, imported = python(code).stdout.splitlines()
    assert [name for name in COMMANDS if not any(line.startswith(f"  {name} ") for line in lines)] == []
    assert imported == "[]"


GROUPS = [[], ["cmap"], ["qdevice"]]


@pytest.mark.parametrize("group", GROUPS, ids=" ".join)
def test_help_fits_in_80_columns(group: list[str]) -> None:
    """No command summary may be truncated to make it fit."""
    lines = run_cli(*group, "--help").stdout.splitlines()
    listed = lines[lines.index("Commands:") :]
    assert [line for line in listed if line.endswith("...")] == []
    assert max(map(len, lines)) <= 80


@pytest.mark.parametrize(("words", "meant"), [("statsu", "status"), ("cmap lst", "list")])
def test_mistyped_command_gets_suggestion(words: str, meant: str, unused_address: str) -> None:
    result = run_cli(*words.split(), "--address", unused_address)
    assert result.returncode == 64
    assert f"'{meant}'" in result.stderr.partition("Did you mean")[2]


COMPLETIONS = ROOT / "contrib" / "completions"


def test_wheel_installs_completions() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    shared = project["tool"]["hatch"]["build"]["targets"]["wheel"]["shared-data"]
    assert {path.name: shared[f"contrib/completions/{path.name}"] for path in COMPLETIONS.iterdir()} == {
        "votequorum-ipc.bash": "share/bash-completion/completions/votequorum-ipc",
        "votequorum-ipc.zsh": "share/zsh/site-functions/_votequorum-ipc",
        "votequorum-ipc.fish": "share/fish/vendor_completions.d/votequorum-ipc.fish",
    }


WORDS = ["sta", "set", "cmap se", "status --js"]
COMPLETED = ["status", "setexpected setvotes", "set", "--json"]


@pytest.fixture
def with_command(tmp_path: Path) -> dict[str, str]:
    """An environment in which a shell finds `votequorum-ipc`."""
    program = tmp_path / "bin" / "votequorum-ipc"
    program.parent.mkdir()
    program.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -m votequorum_ipc "$@"\n')
    program.chmod(0o755)
    return {**ENVIRONMENT, "PATH": f"{program.parent}:{os.environ['PATH']}", "HOME": str(tmp_path)}


@pytest.mark.extended
def test_bash_completion_suggests_expected_words(with_command: dict[str, str]) -> None:
    script = (
        f"source {shlex.quote(str(COMPLETIONS / 'votequorum-ipc.bash'))}\n"
        'try() { COMP_WORDS=(votequorum-ipc "$@"); COMP_CWORD=$#; COMPREPLY=()\n'
        '  _votequorum_ipc_completion votequorum-ipc; echo "${COMPREPLY[@]}"; }\n'
    )
    script += "; ".join(f"try {words}" for words in WORDS)
    done = subprocess.run(
        ["bash", "-c", script], capture_output=True, text=True, env=with_command, check=True, timeout=DEADLINE
    )
    assert done.stdout.splitlines() == COMPLETED


@pytest.mark.skipif(shutil.which("fish") is None, reason="fish is not installed")
def test_fish_completes_command_line_arguments(with_command: dict[str, str]) -> None:
    script = f"source {shlex.quote(str(COMPLETIONS / 'votequorum-ipc.fish'))}\n"
    script += "\n".join(f'complete -C "votequorum-ipc {words}"; echo' for words in WORDS)
    done = subprocess.run(
        ["fish", "-c", script], capture_output=True, text=True, env=with_command, check=True, timeout=DEADLINE
    )
    groups = [group.splitlines() for group in done.stdout.strip().split("\n\n")]
    assert [" ".join(line.split("\t")[0] for line in group) for group in groups] == COMPLETED
    assert groups[0] == ["status\tShow quorum state, votes and members."]


@pytest.mark.skipif(shutil.which("zsh") is None, reason="zsh is not installed")
def test_zsh_completes_subcommand_names(with_command: dict[str, str], tmp_path: Path) -> None:
    functions = tmp_path / "functions"
    functions.mkdir()
    shutil.copy(COMPLETIONS / "votequorum-ipc.zsh", functions / "_votequorum-ipc")
    (tmp_path / ".zshrc").write_text(f"fpath=({functions} $fpath)\nautoload -Uz compinit; compinit -D -u\n")
    environment = {**with_command, "ZDOTDIR": str(tmp_path), "TERM": "dumb"}
    ours, theirs = pty.openpty()
    with subprocess.Popen(
        ["zsh", "-d", "-i"],
        stdin=theirs,
        stdout=theirs,
        stderr=theirs,
        env=environment,
        start_new_session=True,
    ) as shell:
        os.close(theirs)
        try:
            os.write(ours, b"votequorum-ipc sta\t")
            seen = b""
            while b"votequorum-ipc status " not in seen:
                assert select.select([ours], [], [], DEADLINE)[0], seen
                seen += os.read(ours, 4096)
        finally:
            shell.kill()
            os.close(ours)


def writing_to(output: int, daemon: Daemon, *words: str) -> tuple[int, str]:
    """Run the command with stdout redirected to `output`, and return its exit status and stderr."""
    with start(*words, stdout=output, stderr=subprocess.PIPE, host=daemon.host) as process:
        assert process.stderr
        return process.wait(DEADLINE), process.stderr.read()


def test_closed_pipe_prints_no_traceback(shm_daemon: Daemon) -> None:
    closed, pipe = os.pipe()
    os.close(closed)
    assert writing_to(pipe, shm_daemon, "monitor", "--json") == (1, "")
    os.close(pipe)


@pytest.mark.parametrize("words", [["status"], ["status", "--json"]])
def test_unwritable_stdout_prints_one_error_line(shm_daemon: Daemon, words: list[str]) -> None:
    with Path("/dev/full").open("w") as full:
        code, complaint = writing_to(full.fileno(), shm_daemon, *words)
    assert code == 1
    assert complaint.startswith("votequorum-ipc: [Errno 28] No space left on device")
    assert complaint.count("\n") == 1


@pytest.fixture
def non_ascii_cluster() -> Iterator[str]:
    """Yield the address of a cluster in which one node name is non-ASCII and another is invalid UTF-8."""
    names = ("łódź", "bad\udcff")
    nodes = tuple(NodeConfig(number, 1, name) for number, name in enumerate(names, 1))
    with simulated_cluster_in_thread(config=ClusterConfig(nodes=nodes)) as cluster:
        yield cluster.address(1)


@pytest.mark.extended
def test_closed_or_latin1_stdio_is_not_an_error(non_ascii_cluster: str) -> None:
    """Neither closed standard streams nor the output encoding change the exit status."""
    for redirected in (">&-", "2>&-", "<&- >&- 2>&-"):
        argv = ["sh", "-c", f'"$@" {redirected}', "sh", *COMMAND, "status", "--address", non_ascii_cluster]
        assert subprocess.run(argv, env=ENVIRONMENT, timeout=DEADLINE, check=False).returncode == 0
    latin = {**ENVIRONMENT, "PYTHONIOENCODING": "iso-8859-1"}
    argv = [*COMMAND, "status", "--address", non_ascii_cluster]
    assert b"\\u0142\xf3d\\u017a" in subprocess.run(argv, env=latin, capture_output=True, check=True).stdout


def test_json_escapes_surrogates(non_ascii_cluster: str) -> None:
    members = json.loads(run_cli("status", "--json", "--address", non_ascii_cluster).stdout)["members"]
    assert [member["name"] for member in members] == ["łódź", r"bad\udcff"]
    for name in ("\\", "\\ud800", "\U0001f600", "\n\udcff\\\udcff"):
        assert json.loads(json_text([name])) == [name.encode("utf-8", "backslashreplace").decode()]


def test_file_name_is_escaped_in_error() -> None:
    result = run_cli("check", "a\x1b]0;title\x07\n::error::b.conf")
    assert result.stderr.splitlines() == [
        "votequorum-ipc check: a\\x1b]0;title\\x07\\n::error::b.conf: No such file or directory"
    ]


def test_control_characters_are_escaped() -> None:
    assert printable("node\x1b[2J\n\udcff1 ä") == "node\\x1b[2J\\n\\udcff1 ä"
