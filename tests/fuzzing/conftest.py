"""C programs with planted bugs, compiled once, and the settings of their sanitizers."""

import shutil
import subprocess

import pytest

from fuzz import planted


def compiled(name, directory):
    if not shutil.which("gcc"):
        pytest.skip("gcc is not installed")
    try:
        return planted.Program.load(planted.DIRECTORY / "first", name).build(directory)
    except subprocess.CalledProcessError:
        pytest.skip("libqb-dev, libvotequorum-dev or gcc's sanitizers are not installed")


@pytest.fixture(scope="session")
def c_server(tmp_path_factory):
    return compiled("server", tmp_path_factory.mktemp("planted"))


@pytest.fixture(scope="session")
def c_client(tmp_path_factory):
    return compiled("client", tmp_path_factory.mktemp("planted"))


@pytest.fixture
def without_symbols(monkeypatch):
    monkeypatch.setenv("ASAN_OPTIONS", "symbolize=0")  # Symbolizing takes most of the time.
