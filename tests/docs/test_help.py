"""Check what `help()`, `--help` and editors show."""

import importlib.util
import re
import subprocess
import sys
from typing import get_args

import pytest

import votequorum_ipc
from tests.cli.command import run_cli
from votequorum_ipc import DispatchFlags, InfoFlags, TrackFlags, blocking


@pytest.mark.parametrize("package", [votequorum_ipc, blocking], ids=["async", "blocking"])
@pytest.mark.parametrize("name", ["Votequorum", "Quorum", "Cmap", "Cfg", "Cpg"])
def test_client_names_its_events(package, name):
    client = getattr(package, name)
    [event_type] = get_args(client.__orig_bases__[0])
    for event in get_args(event_type) or [event_type]:
        assert f"`{event.__name__}`" in client.__doc__


@pytest.mark.parametrize("flags", [DispatchFlags, InfoFlags, TrackFlags])
def test_flags_describe_members(flags):
    """`help()` doesn't show a string that follows a member."""
    assert re.findall(r"^ +([A-Z_]+): ", flags.__doc__, re.MULTILINE) == list(flags.__members__)


def test_require_accepts_listed_words(unused_address):
    words = re.search(r"--require (\S+)\|N", run_cli("qdevice", "run", "--help").stdout)[1]
    for word in words.split("|"):
        result = run_cli("qdevice", "run", "--require", word, "--address", unused_address)
        assert "Missing option '--name'" in result.stderr


@pytest.mark.extended
def test_editor_completes_client_calls(tmp_path):
    """jedi runs in its own process, because importing it raises the recursion limit."""
    if importlib.util.find_spec("jedi") is None:
        pytest.skip("jedi is not installed")
    program = f"""
import jedi
jedi.settings.cache_directory = {str(tmp_path)!r}
for start in ["with blocking.", "async with await "]:
    source = "from votequorum_ipc import Quorum, blocking\\nasync def main():\\n "
    source += start + "Quorum.initialize() as quorum:\\n  quorum.getq"
    for completion in jedi.Script(source, environment=jedi.InterpreterEnvironment()).complete():
        print(completion.name)
"""
    output = subprocess.check_output([sys.executable, "-c", program], text=True)
    assert output.split() == ["getquorate", "getquorate"]
