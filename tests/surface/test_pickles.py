"""Public values that an earlier release has pickled still load and work. `pickles.py` records them."""

import base64
import copy
import dataclasses
import json
import pickle
import pkgutil
from pathlib import Path

import pytest

from votequorum_ipc.check import check, replay
from votequorum_ipc.cluster import Cluster, ClusterConfig, Latency
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf

from .pickles import CONF


@pytest.fixture(params=sorted(Path(__file__).with_name("pickled").glob("*.json")), ids=lambda path: path.stem)
def release(request):
    return json.loads(request.param.read_text())


def load(encoded):
    return pickle.loads(base64.b64decode(encoded))


def check_class(name, recorded):
    cls = pkgutil.resolve_name(name)
    value = load(recorded["pickle"])
    if isinstance(value, list):  # The members of an enum.
        assert all(isinstance(member, cls) for member in value)
        return
    assert isinstance(value, cls)
    for field in recorded["fields"].split():
        assert getattr(value, field) == field
    if dataclasses.is_dataclass(cls):
        for field in dataclasses.fields(cls):
            assert hasattr(value, field.name), f"{field.name} has no default"


def test_public_classes_unpickle(release):
    failures = {}
    for name, recorded in release["classes"].items():
        try:
            check_class(name, recorded)
        except Exception as error:
            failures[name] = repr(error)
    assert failures == {}


def test_config_pickled_by_old_release_loads(release):
    config, latency = load(release["examples"]["config"]), load(release["examples"]["latency"])
    assert config == ClusterConfig.of(2, two_node=True) == copy.deepcopy(config)
    assert latency == Latency(0.001, 0.002, seed=3)
    Cluster(config, latency=latency).up(1)


def test_parsed_corosync_conf_can_be_unpickled(release):
    conf, current = load(release["examples"]["conf"]), parse_corosync_conf(CONF)
    assert (conf.cluster, conf.keys) == (current.cluster, current.keys)
    assert conf.before_upgrade == current.before_upgrade


def test_report_pickled_by_old_release_is_usable(release):
    """The report must match the result of checking the same configuration again."""
    report = load(release["examples"]["report"])
    current = check(report.config)
    assert (report.exit_code, report.summary) == (current.exit_code, current.summary)
    assert [(each.name, each.outcome) for each in report.verdicts] == [
        (each.name, each.outcome) for each in current.verdicts
    ]
    stories = [story for verdict in report.verdicts for story in verdict.stories]
    assert stories
    for story in stories:
        assert [step.text for step, _ in replay(report.config, story)] == [step.text for step in story]


def test_parsed_message_unpickles(release):
    assert load(release["examples"]["message"]).node_list[0].nodeid == 7
