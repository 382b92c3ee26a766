"""Run the examples in README.md, and check the links in the documentation."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.daemon import Daemon
from harness.host import ROOT, Host
from tests.samples import run_pytest, run_python

TEXT = (ROOT / "README.md").read_text()
CLIENT, _, _, PROPERTY = re.findall(r"```python\n(.*?)```", TEXT, re.DOTALL)

DOCUMENTS = sorted(
    document
    for pattern in ("*.md", "docs/*.md", "fuzz/**/*.md", "protocol_specs/*.md", "examples/**/*.md")
    for document in ROOT.glob(pattern)
)


def test_quickstart_on_real_corosync(shm_daemon: Daemon) -> None:
    program = CLIENT.replace("address=cluster.address(1)", "")
    command = shm_daemon.host.command([sys.executable, "-u", "-c", program])
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            lines = [process.stdout.readline() for _ in range(2)]
        finally:
            process.kill()
    assert lines == ["1 votes, quorum is 1\n", "quorate: True\n"]


def test_first_example_explains_that_corosync_is_down(host: Host) -> None:
    program = "from votequorum_ipc.blocking import Votequorum; Votequorum.initialize()"
    assert re.search("systemctl start corosync|votequorum-ipc serve", run_python(host, program).stderr)


QUICK_PROFILE = """from hypothesis import Phase, settings
settings.register_profile("quick", phases=[Phase.generate, Phase.shrink], derandomize=True)
settings.load_profile("quick")
"""
"""Settings that skip hypothesis's `explain` phase, which would take most of the time."""


@pytest.mark.extended
def test_property_example_finds_bug(tmp_path: Path) -> None:
    said = run_pytest(QUICK_PROFILE + PROPERTY, tmp_path)
    assert "response=Frame('quorum','getquorateresponse',{'error':0,'quorate':1}" in re.sub(
        r"^E|\s", "", said, flags=re.M
    )


def links(document: Path) -> Iterator[str]:
    return (
        link
        for link in re.findall(r"\]\(([^)\s]+)\)", document.read_text())
        if not link.startswith(("http:", "https:"))
    )


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_links_resolve(document: Path) -> None:
    broken = []
    for link in links(document):
        path, _, anchor = link.partition("#")
        target = document.parent / path if path else document
        if not target.exists() or (anchor and anchor not in anchors(target)):
            broken.append(link)
    assert broken == []


def anchors(document: Path) -> set[str]:
    """Return the anchors that GitHub generates for a document's headings."""
    headings = re.findall(r"^#+ (.*)$", document.read_text(), re.MULTILINE)
    plain = (re.sub(r"[`*]|\[|\]\([^)]*\)", "", heading) for heading in headings)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in plain}
