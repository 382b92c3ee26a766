"""The field values of the test vectors are those that C reads through corosync's structs."""

import platform

import pytest

from harness.compiler import require_gcc
from harness.skipping import skip_unavailable
from protocol_specs import fields
from protocol_specs.frames import load, origin
from votequorum_ipc.wire import SERVICES

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    require_gcc("qb", "cfg", "cpg", "votequorum")
    if not fields.LISTINGS.is_dir():
        skip_unavailable(f"{fields.LISTINGS} is missing (apt install corosync-doc)")
    return fields.build(tmp_path_factory.mktemp("fields"))


@pytest.mark.parametrize("service", SERVICES)
def test_stored_fields_match_c_structs(program, service):
    if platform.machine() not in origin(service).machine:
        pytest.skip("the frames were recorded on another architecture")
    stored = {str(frame): frame.fields for frame in load(service)}
    assert {str(frame): fields.read_fields(program, service, frame) for frame in load(service)} == stored
