"""The reference puts each key of `quorum.device` into one group, and `check` treats it accordingly."""

from __future__ import annotations

import gzip
import json
import re
from pathlib import Path

import pytest

from harness.host import ROOT
from harness.skipping import skip_unavailable
from tests.check.configurations import conf, run, write
from votequorum_ipc.cluster.corosync_conf.sections import KNOWN_KEYS

MAN_PAGE = Path("/usr/share/man/man8/corosync-qdevice.8.gz")

BASE = {
    "model": "net",
    "votes": "1",
    "net.host": "q",
    "heuristics.mode": "on",
    "heuristics.exec_NAME": "/bin/true",
}

OTHER_VALUES = {
    "model": "custom",
    "votes": "2",
    "timeout": "40000",
    "sync_timeout": "2000",
    "master_wins": "1",
    "net.algorithm": "2nodelms",
    "net.tie_breaker": "highest",
    "net.keep_active_partition_tie_breaker": "off",
    "net.host": "10.0.0.2",
    "net.port": "5404",
    "net.tls": "required",
    "net.connect_timeout": "1000",
    "net.force_ip_version": "4",
    "heuristics.mode": "sync",
    "heuristics.exec_NAME": "/bin/false",
    "heuristics.interval": "1000",
    "heuristics.timeout": "1000",
    "heuristics.sync_timeout": "1000",
}
"""A value for each key that differs from `BASE` and from the default."""


def documented_keys() -> list[tuple[str, str]]:
    """Return each key in the table with its group."""
    page = (ROOT / "docs/reference/api/check.md").read_text()
    rows = re.findall(r"^\| (`.+`) \| (modeled|no effect|not checked) \|", page, re.MULTILINE)
    return [(key, group) for keys, group in rows for key in re.findall(r"`(.+?)`", keys)]


def report_on(settings: dict[str, str], directory: Path) -> dict:
    lines = []
    for name, value in settings.items():
        section, _, key = name.rpartition(".")
        line = f"{key}: {value}"
        lines += [f"{section} {{", line, "}"] if section else [line]
    file = write(directory, conf(2, "device {", *lines, "}"))
    # With --operator, there are no proofs, so the size of the search shows how the device behaves.
    [report] = json.loads(run("--json", "--no-remedies", "--operator", "--faults", "2", file).stdout)
    del report["effort"]["seconds"]
    return report


def test_table_has_the_parsers_keys() -> None:
    known = ["heuristics.exec_NAME"]
    for section, keys in KNOWN_KEYS.items():
        if section.startswith("quorum.device"):
            known += [f"{section}.{key}".removeprefix("quorum.device.") for key in keys]
    assert sorted(key for key, _ in documented_keys()) == sorted(known)


def test_table_has_the_man_pages_keys() -> None:
    if not MAN_PAGE.exists():
        skip_unavailable("corosync-qdevice(8) is not installed")
    text = gzip.decompress(MAN_PAGE.read_bytes()).decode()
    configuration = text.partition(".SH CONFIGURATION")[2].partition("\n.SH ")[0]
    keys = set()
    prefix = ""
    for key, section in re.findall(r"\.TP\n\.B (\w+)|\.B quorum\.device\.(\w+)\nsubkey", configuration):
        if section:
            prefix = f"{section}."
        else:
            keys.add(prefix + key)
    assert keys == {key for key, _ in documented_keys()} - {"master_wins"}


@pytest.mark.sweep
@pytest.mark.parametrize(("key", "group"), documented_keys())
def test_key_is_in_its_group(key: str, group: str, tmp_path: Path) -> None:
    usual = report_on(BASE, tmp_path)
    changed = report_on(BASE | {key: OTHER_VALUES[key]}, tmp_path)
    assert (changed != usual) is (group == "modeled")
    if group == "not checked":
        name = "heuristics" if key.startswith("heuristics.") else key.removeprefix("net.")
        assert any(name in line for line in changed["not_looked_at"])
