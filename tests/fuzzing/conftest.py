"""C programs with planted bugs, compiled once, and the settings of their sanitizers."""

import pytest

from fuzz import planted
from harness.compiler import require_gcc, require_sanitizers


def compiled(name, directory):
    program = planted.Program.load(planted.DIRECTORY / "first", name)
    require_gcc(*program.libraries)
    require_sanitizers()
    return program.build(directory)


@pytest.fixture(scope="session")
def c_server(tmp_path_factory):
    return compiled("server", tmp_path_factory.mktemp("planted"))


@pytest.fixture(scope="session")
def c_client(tmp_path_factory):
    return compiled("client", tmp_path_factory.mktemp("planted"))


@pytest.fixture
def without_symbols(monkeypatch):
    monkeypatch.setenv("ASAN_OPTIONS", "symbolize=0")  # Symbolizing takes most of the time.
