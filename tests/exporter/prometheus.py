"""Shared by the tests that run promtool or Prometheus on the files in contrib/monitoring."""

import shutil

import pytest

from harness.host import ROOT

DIRECTORY = ROOT / "contrib" / "monitoring"

needs_prometheus = pytest.mark.skipif(
    shutil.which("promtool") is None, reason="Debian's package prometheus is not installed"
)
