"""Check the units and the device sections in docs/cluster-stacks.md."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from harness.host import ROOT
from tests.check.configurations import conf
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf
from votequorum_ipc.qdevice import QuorumDevice
from votequorum_ipc.testing import simulated_cluster

TEXT = (ROOT / "docs" / "cluster-stacks.md").read_text()
STAND_IN, OWN_DEVICE = re.findall(r"^\[Unit\]\n.*?^WantedBy=.*?\n", TEXT, re.MULTILINE | re.DOTALL)
SBD_SECTION, PROXMOX_SECTION = re.findall(r"^device \{\n.*?^\}", TEXT, re.MULTILINE | re.DOTALL)


@pytest.mark.extended
@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd is not installed")
@pytest.mark.parametrize("text", [STAND_IN, OWN_DEVICE], ids=["stand-in", "own device"])
def test_example_unit_is_valid(text: str, tmp_path: Path) -> None:
    (tmp_path / "corosync.service").write_text("[Service]\nExecStart=/bin/true\n")
    unit = tmp_path / "example.service"
    unit.write_text(re.sub(r"(?m)^ExecStart=\S+", "ExecStart=/bin/true", text))
    verified = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=True)
    assert verified.stderr == ""


def test_example_unit_is_ordered_like_ours() -> None:
    ours = (ROOT / "contrib" / "votequorum-qdevice@.service").read_text()
    [order] = re.findall(r"^Before=.*\n", ours, re.MULTILINE)
    assert order in OWN_DEVICE


@pytest.mark.parametrize("section", [SBD_SECTION, PROXMOX_SECTION], ids=["sbd", "Proxmox"])
async def test_page_states_shortened_vote_life(section: str) -> None:
    config = parse_corosync_conf(conf(2, *section.splitlines())).cluster
    async with (
        simulated_cluster(config=config) as cluster,
        QuorumDevice("disk", address=cluster.address(1)) as device,
    ):
        view = await device.next_view()
    assert f" to {view.vote_life:g} s" in TEXT.partition("`vote_life` shrinks")[2]
