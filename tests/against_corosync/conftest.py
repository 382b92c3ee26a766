"""Fixtures for corosync's own programs."""

import pytest

from harness import installation
from harness.skipping import skip_unavailable
from tests.against_corosync.real_parser import real_parser
from votequorum_ipc.check._vqsim.process import why_unavailable
from votequorum_ipc.cluster.corosync_conf.releases import REFERENCE


@pytest.fixture(scope="module")
def vqsim_available():
    """Skip the test if vqsim is unavailable, or fail if vqsim is required."""
    if reason := why_unavailable():
        skip_unavailable(f"this needs the package corosync-vqsim, and root or user namespaces: {reason}")


@pytest.fixture(scope="module")
def reference_parser(real_corosync, tmp_path_factory):
    """The parser of the corosync release that ours follows."""
    if installation.version() != REFERENCE:
        pytest.skip("the parser is compared with corosync 3.1.7 only; other releases parse differently")
    with real_parser(tmp_path_factory.mktemp("reader")) as reader:
        yield reader
