"""The hint for a missing dependency agrees with the packaging."""

import re
import tomllib

import pytest

from harness.host import ROOT
from votequorum_ipc._util.extras import missing_package


@pytest.mark.parametrize("extra", ["cli", "exporter", "live"])
def test_hint_names_debian_package(extra):
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    debian_packages = re.findall(r"python3-[\w-]+", (ROOT / "debian/control").read_text())
    packages = re.findall(r"(\w+)>=", " ".join(project["optional-dependencies"][extra]))
    assert packages
    for package in packages:
        assert missing_package("a feature", package, extra=extra).split()[-1] in debian_packages
