"""Tests what `check` and `check --from` report about the settings of corosync-qdevice."""

from __future__ import annotations

import json

import pytest

from tests.check.configurations import conf, run, write
from tests.check.device_settings import ACCEPTED, ALWAYS_REJECTED, BASE, REJECTED_BY_DEFAULT
from votequorum_ipc.check._configuration.qdevice_keys import device_kind
from votequorum_ipc.check.devices import DeviceKind, DeviceModel
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf, running_conf

pytestmark = pytest.mark.sweep


def device_conf(changes, model="net"):
    lines = []
    for name, value in (BASE | {"net.host": "q"} | changes).items():
        section, _, key = name.partition(".")
        lines += [f"{section} {{", f"{key}: {value}", "}"]
    return conf(2, "device {", f"model: {model}", "votes: 1", *lines, "}")


@pytest.fixture(params=["file", "plan"])
def check(request, tmp_path):
    """Return the exit status and the warnings, without a plan's reminder of the cluster stacks."""

    def check(changes, model="net"):
        new = write(tmp_path, device_conf(changes, model))
        if request.param == "plan":
            result = run("--json", "--from", write(tmp_path, device_conf({}, model), "old"), new)
            report = json.loads(result.stdout)
        else:
            result = run("--json", "--no-remedies", new)
            [report] = json.loads(result.stdout)
        return result.exit_code, [warning for warning in report["warnings"] if "Pacemaker" not in warning]

    return check


@pytest.mark.parametrize(("key", "value"), ALWAYS_REJECTED)
def test_rejected_setting_is_a_problem(check, key, value):
    status, [warning] = check({key: value})
    assert status == 2
    assert warning.startswith("corosync-qdevice would fail to start")
    assert f"{key} must" in warning


@pytest.mark.parametrize(("key", "value"), REJECTED_BY_DEFAULT)
def test_unusual_timer_only_warns(check, key, value):
    status, [warning] = check({key: value})
    assert status == 0
    assert f"{key} must" in warning
    assert "-S" in warning


@pytest.mark.parametrize(("key", "value"), ACCEPTED)
def test_accepted_setting_is_silent(check, key, value):
    assert check({key: value}) == (0, [])


@pytest.mark.parametrize(("key", "status"), [("heuristics.interval", 2), ("heuristics.exec_b", 0)])
def test_empty_key_with_heuristics_off(check, key, status):
    assert check({"heuristics.mode": "off", key: ""})[0] == status


@pytest.mark.parametrize("host", ["q:5403", "[fd00::1]", "192.0.2.9/24", "192.0.2.999", "a, b", ""])
def test_unresolvable_host_never_votes(check, host):
    status, [warning] = check({"net.host": host})
    assert status == 2
    assert "net.host must" in warning


@pytest.mark.parametrize("host", ["q_1.example.com.", "fd00::1:5403", "fe80::1%eth0", "::ffff:192.0.2.9"])
def test_valid_host_is_silent(check, host):
    assert check({"net.host": host}) == (0, [])


@pytest.mark.parametrize(
    ("host", "version", "status"),
    [
        ("192.0.2.9", "6", 2),
        ("fd00::9", "4", 2),
        ("192.0.2.9", "4", 0),
        ("fd00::9", "6", 0),
        ("::ffff:192.0.2.9", "4", 0),
        ("q", "6", 0),
    ],
)
def test_host_must_match_ip_version(check, host, version, status):
    code, warnings = check({"net.host": host, "net.force_ip_version": version})
    assert code == status
    assert bool(warnings) == bool(status)


def test_custom_device_has_its_own_keys(check):
    changes = {"net.host": "store:2379", "heuristics.interval": "30", "heuristics.timeout": "500"}
    assert check(changes, model="custom") == (0, [])


def test_key_of_numeric_type_is_ignored():
    keys = {**parse_corosync_conf(device_conf({})).keys, "quorum.device.heuristics.interval": 30}
    assert device_kind(running_conf(keys).cluster) is DeviceKind.FFSPLIT


def test_tie_breaker_with_sign():
    config = parse_corosync_conf(device_conf({"net.tie_breaker": "+2"})).cluster
    assert DeviceModel.from_config(device_kind(config), config).tie_breaker == 2


@pytest.mark.parametrize(
    ("mode", "is_listed"), [("ON", True), ("yes", True), ("1", True), ("Sync", True), ("0", False)]
)
def test_enabled_heuristics_are_not_checked(tmp_path, mode, is_listed):
    result = run("--no-remedies", write(tmp_path, device_conf({"heuristics.mode": mode})))
    assert ("heuristics" in result.stdout.partition("Not checked")[2]) == is_listed
