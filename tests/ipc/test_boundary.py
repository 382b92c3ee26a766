"""Modules outside `ipc` only use the members of `Connection` that it declares for them."""

import ast
import inspect
import re
from pathlib import Path

import pytest

import votequorum_ipc
from votequorum_ipc.ipc import Connection

pytestmark = pytest.mark.extended

PACKAGE = Path(votequorum_ipc.__file__).parent
SECTION = "# --- for the rest of the package ---"


def private_names(source):
    return set(re.findall(r"(?:def |self\.)(_[a-z]\w*)", source))


def connection_attributes(path):
    """Yield the attributes that a module uses on objects that are named like a connection."""
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Attribute) and re.search("connection|owner", ast.unparse(node.value)):
            yield node.attr


def test_connection_parts_stay_inside_ipc():
    source = inspect.getsource(Connection)
    declared = set(re.findall(r"def (\w+)", source.partition(SECTION)[2]))
    hidden = private_names(source) - declared
    assert {"_exchange", "_lifetime", "_waiting"} <= hidden
    violations = [
        f"{path.relative_to(PACKAGE)}: {name}"
        for path in PACKAGE.rglob("*.py")
        if path.parent != PACKAGE / "ipc"
        for name in hidden.intersection(connection_attributes(path))
    ]
    assert not violations
