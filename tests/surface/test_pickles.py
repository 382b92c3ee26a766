"""Public values that an earlier release has pickled still load and work. `pickles.py` records them."""

import base64
import copy
import dataclasses
import json
import pickle
import pkgutil
import subprocess
import sys

import pytest

from votequorum_ipc import InvalidParam
from votequorum_ipc.check import check, replay
from votequorum_ipc.cluster import Cluster, ClusterConfig, Latency
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf
from votequorum_ipc.wire import votequorum

from .pickles import CONF, DIRECTORY, pickles_in, record

RELEASES = {path.stem: json.loads(path.read_text()) for path in sorted(DIRECTORY.glob("*.json"))}

RENAMED = {"votequorum_ipc.daemon.Access": "votequorum_ipc.daemon.AccessRule"}
"""The current names of classes that were recorded under another one."""


def each_recorded(example):
    """Run a test with each distinct pickle of an example, as `encoded`."""
    cases = []
    for version, release in RELEASES.items():
        if example in release["examples"]:
            cases.append(pytest.param(release["examples"][example], id=version))
    assert cases
    return pytest.mark.parametrize("encoded", cases)


def load(encoded):
    return pickle.loads(base64.b64decode(encoded))


def load_in_new_process(encoded):
    program = "import pickle, sys; pickle.load(sys.stdin.buffer)"
    subprocess.run([sys.executable, "-c", program], input=base64.b64decode(encoded), check=True)


def check_class(name, recorded):
    cls = pkgutil.resolve_name(RENAMED.get(name, name))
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


@pytest.mark.parametrize("release", RELEASES.values(), ids=RELEASES)
def test_public_classes_unpickle(release):
    failures = {}
    for name, recorded in release["classes"].items():
        try:
            check_class(name, recorded)
        except Exception as error:
            failures[name] = repr(error)
    assert failures == {}


@pytest.mark.parametrize(
    ("version", "name"),
    [
        ("21118b5a", "votequorum_ipc.types.views.QuorumState"),
        ("98f369c0", "votequorum_ipc.check.StoryStep"),
        ("98f369c0", "votequorum_ipc.qdevice.Outcome"),
    ],
)
def test_moved_class_loads_in_a_new_process(version, name):
    """Their old modules are at the top level, in a subpackage, and in a subpackage that has been removed."""
    load_in_new_process(RELEASES[version]["classes"][name]["pickle"])


@pytest.mark.thorough
@pytest.mark.parametrize("version", RELEASES)
def test_each_pickle_loads_in_a_new_process(version):
    """A pickle must not depend on a module that a test, or another pickle, has imported."""
    for encoded in pickles_in(DIRECTORY / f"{version}.json"):
        load_in_new_process(encoded)


@each_recorded("config")
def test_config_pickled_by_old_release_loads(encoded):
    config = load(encoded)
    assert config == ClusterConfig.of(2, two_node=True) == copy.deepcopy(config)
    Cluster(config).up(1)


@each_recorded("latency")
def test_latency_pickled_by_old_release_loads(encoded):
    latency = load(encoded)
    assert latency == Latency(0.001, 0.002, seed=3)
    Cluster(ClusterConfig.of(2), latency=latency).up(1)


@each_recorded("conf")
def test_parsed_corosync_conf_can_be_unpickled(encoded):
    conf, current = load(encoded), parse_corosync_conf(CONF)
    assert (conf.cluster, conf.keys) == (current.cluster, current.keys)
    assert conf.before_upgrade == current.before_upgrade


@each_recorded("report")
def test_report_pickled_by_old_release_is_usable(encoded):
    """The report must match the result of checking the same configuration again."""
    report = load(encoded)
    current = check(report.config)
    assert (report.exit_code, report.summary) == (current.exit_code, current.summary)
    assert [(each.name, each.outcome) for each in report.verdicts] == [
        (each.name, each.outcome) for each in current.verdicts
    ]
    stories = [story for verdict in report.verdicts for story in verdict.stories]
    assert stories
    for story in stories:
        assert [step.text for step, _ in replay(report.config, story)] == [step.text for step in story]


@each_recorded("message")
def test_parsed_message_unpickles(encoded):
    assert load(encoded).node_list[0].nodeid == 7


@each_recorded("definition")
def test_definition_parses_and_builds(encoded):
    definition = load(encoded)
    values = {"quorate": 1, "context": 0, "node_list": [(7, 1)]}
    raw = votequorum.QUORUM_NOTIFICATION.encode(**values)
    assert definition.build(values) == raw
    assert definition.parse(raw) == votequorum.QUORUM_NOTIFICATION.construct.parse(raw)


@each_recorded("definition with shared names")
def test_definition_keeps_shared_names_apart(encoded):
    definition = load(encoded)
    message = definition.parse(definition.build({"data": b"ab", "id": 2, "size": 5, "error": 6}))
    assert (message.header_id, message.header_size, message.header_error) == (2, 29, 1)
    assert (message.data, message.id, message.size, message.error) == (b"ab", 2, 5, 6)
    with pytest.raises(InvalidParam, match=r"write this\.header_id"):
        definition.build({"data": b"abc", "id": 3, "size": 5})


@each_recorded("encoded frame")
def test_encoded_frame_unpickles(encoded):
    data = load(encoded)
    assert data.message.fields == {"nodeid": 7}
    assert data == bytes(data.message)


@each_recorded("decoded list")
def test_decoded_list_unpickles(encoded):
    items = load(encoded)
    assert items == [1, 2]
    assert items == (1, 2)


@each_recorded("statistics")
def test_statistics_unpickle(encoded):
    statistics = load(encoded)
    assert statistics.totem is None
    assert [miss.delay for miss in statistics.scheduling_misses] == [2.5]


@pytest.mark.extended
def test_recording_adds_only_new_pickles(tmp_path):
    first, second = tmp_path / "1.json", tmp_path / "2.json"
    record(first)
    release = json.loads(first.read_text())
    missing = release["classes"].pop("votequorum_ipc.RingId")
    first.write_text(json.dumps(release))

    record(second)
    assert json.loads(second.read_text()) == {"classes": {"votequorum_ipc.RingId": missing}, "examples": {}}
    assert set(pickles_in(first)).isdisjoint(pickles_in(second))
