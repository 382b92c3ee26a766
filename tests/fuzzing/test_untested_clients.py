"""`check_client` doesn't pass silently if a Python client crashes, or if nothing was fuzzed."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import Phase, given, settings

from fuzz import planted
from votequorum_ipc.fuzzing import ProgramFailed, check_client
from votequorum_ipc.fuzzing._programs import processes
from votequorum_ipc.fuzzing._shrinking.hypothesis_internals import format_case
from votequorum_ipc.strategies import ServerScript, cases, fuzz_settings, server_scripts
from votequorum_ipc.wire.setup import CONNECTION_REQUEST

pytestmark = pytest.mark.sweep

ADDRESS = f"@warnings-{os.getpid()}-{{service}}"
PYTHON = [sys.executable, "-IS", "-c"]

few = settings(fuzz_settings, max_examples=6, phases=[Phase.generate], database=None, derandomize=True)

LOGS_AND_EXITS = """
import logging
def main():
    try:
        1 / 0
    except ZeroDivisionError:
        logging.exception("giving up")
        return 1
raise SystemExit(main())
"""

DIVIDES_BY_VOTES = """
from votequorum_ipc.blocking import Votequorum
with Votequorum.initialize() as votequorum:
    print(1 / votequorum.getinfo().total_votes)
"""


def client(services, ending=""):
    """Return the command of a client that sends a handshake to each service."""
    source = f"""
import socket
for service in {services}:
    sock = socket.socket(socket.AF_UNIX)
    sock.connect({ADDRESS!r}.format(service=service).replace("@", "\\0").ljust(108, "\\0"))
    sock.send({CONNECTION_REQUEST.encode(max_msg_size=16384)!r})
    sock.recv(1)
{ending}
"""
    return [*PYTHON, source]


@pytest.mark.parametrize("arguments", [["program.py"], ["-m", "program"]], ids=["script", "module"])
@pytest.mark.parametrize(
    ("source", "is_uncaught"),
    [
        pytest.param("1 / 0", True, id="plain"),
        pytest.param("raise ExceptionGroup('tasks', [ValueError()])", True, id="group"),
        pytest.param(LOGS_AND_EXITS.replace("return 1", "raise OSError('a\\nb')"), True, id="chained"),
        pytest.param("raise SystemExit('no quorum')", False, id="exit"),
        pytest.param(LOGS_AND_EXITS, False, id="logged"),
    ],
)
def test_exception_or_deliberate_exit(tmp_path, arguments, source, is_uncaught):
    (tmp_path / "program.py").write_text(source)
    run = subprocess.run([sys.executable, "-S", *arguments], cwd=tmp_path, capture_output=True, text=True)
    assert run.returncode == 1
    assert processes.died_of_exception(run.returncode, run.stderr) == is_uncaught


def test_only_uncaught_exception_fails():
    check_client(client(["quorum"], LOGS_AND_EXITS), ServerScript(), address=ADDRESS)
    with pytest.raises(ProgramFailed, match="ZeroDivisionError"):
        check_client(client(["quorum"], "1 / 0"), ServerScript(), address=ADDRESS)
    check_client(client(["quorum"], "1 / 0"), ServerScript(), address=ADDRESS, check_exceptions=False)


@pytest.mark.extended
@pytest.mark.slow
@pytest.mark.parametrize("votes", [0, 1])
def test_recipe_fails_on_exception(host, votes):
    program = planted.Program(Path("client.py"), [], ["-c", DIVIDES_BY_VOTES], [])
    recipe = program.load_recipe(Path(sys.executable), "shm", planted.NO_BUG)
    fault = cases.Fault("votequorum", "getinfo response", {"total_votes": votes})
    with host.namespace():
        assert planted.passes(recipe, "client", ServerScript(healthy=True, faults=(fault,))) == bool(votes)


def fuzz(used, **options):
    @few
    @given(server_scripts("shm", damage=False, **options))
    def check(script):
        assert "_fuzzed" not in repr(script) + format_case(script)
        check_client(client(used), script, address=ADDRESS)

    check()


@pytest.mark.parametrize(("used", "options"), [(["cmap"], {}), (["quorum"], {"services": ["cpg"]})])
def test_unfuzzed_client_is_an_error(used, options):
    with pytest.raises(RuntimeError, match=re.escape(f"services={used}")):
        fuzz(used, **options)


def test_early_exit_without_quorum_passes():
    """This can be a test's first case, if hypothesis replays a failure that has been fixed since."""
    script = ServerScript(nodes=1, _fuzzed_services=("cpg",))
    check_client(client(["quorum"]), script, address=ADDRESS)


@pytest.mark.extended
@pytest.mark.parametrize(("used", "options"), [(["cmap", "quorum"], {}), (["cfg"], {"services": ["cfg"]})])
def test_fuzzed_client_passes(used, options):
    fuzz(used, **options)
