"""For a parsed corosync.conf, the `check` function gives the same result as the command."""

from __future__ import annotations

import json
import random
from dataclasses import replace
from pathlib import Path

import pytest

from votequorum_ipc.check import Bounds, DeviceKind, Reachability, check
from votequorum_ipc.check.report_json import report_json
from votequorum_ipc.cluster import ClusterConfig, ConfigurationError, DeviceConfig
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf

from .configurations import conf, run, with_totem, write

FILES_PER_SEED = 10

LMS = ("device {", "model: net", "net {", "host: q", "algorithm: lms", "}", "}")
CUSTOM = ("device {", "model: custom", "}")

QUORUM_OPTIONS = ["two_node: 1", "wait_for_all: 1", "expected_votes: 3", "last_man_standing: 1"]
DEVICE_OPTIONS = [
    "timeout: 40000",
    "sync_timeout: 2000",
    "heuristics {\nmode: on\n}",
    "heuristics {\ntimeout: 1\n}",
]
NET_OPTIONS = [
    "tie_breaker: highest",
    "keep_active_partition_tie_breaker: off",
    "port: 0",
    "force_ip_version: 6",
]
HOSTS = ["q", "10.0.0.9", "10.0.0.9", "10.0.0.2", "127.0.0.1", "q:5403"]

EDITS = [
    ("ring0_addr: 10.0.0.3", "ring0_addr: 10.0.0.1"),
    ("nodeid: 1", "nodeid: 1\nquorum_votes: 2"),
    ("cluster_name: test", ""),
]


def a_few_of[T](choices: list[T], rng: random.Random) -> list[T]:
    return [choice for choice in choices if rng.random() < 0.15]


def random_device(rng: random.Random) -> list[str]:
    model = rng.choice(["", "custom", "net", "net", "net", "net"])
    if not model:
        return []
    votes = rng.choice(["", "votes: 1", "votes: 1", "votes: 2"])
    algorithm = rng.choice(["", "algorithm: ffsplit", "algorithm: lms", "algorithm: 2nodelms"])
    net = ["net {", f"host: {rng.choice(HOSTS)}", algorithm, *a_few_of(NET_OPTIONS, rng), "}"]
    return ["device {", f"model: {model}", votes, *a_few_of(DEVICE_OPTIONS, rng), *net, "}"]


def random_file(rng: random.Random) -> str:
    """Return a file that may have a node or a device that can't start, or that corosync may reject."""
    # With four nodes, a search can reach the command's time limit.
    text = conf(rng.choice([1, 2, 2, 3, 3]), *a_few_of(QUORUM_OPTIONS, rng), *random_device(rng))
    for old, new in a_few_of(EDITS, rng):
        text = text.replace(old, new)
    return with_totem(text, *a_few_of(["token: 1000", "transport: udpu"], rng))


def assert_same_result(file: Path) -> None:
    result = run("--json", "--no-remedies", "--faults", "2", file)
    try:
        report = check(parse_corosync_conf(file.read_bytes()).cluster, bounds=Bounds(faults=2))
    except ConfigurationError:
        assert result.exit_code == 1, file.read_text()
        return
    [printed] = json.loads(result.stdout)
    returned = json.loads(json.dumps(report_json(report)))
    del returned["effort"]
    assert returned == {key: printed[key] for key in returned}, file.read_text()


@pytest.mark.slow
@pytest.mark.sweep
@pytest.mark.parametrize("seed", range(10))
def test_function_matches_command(seed: int, tmp_path: Path) -> None:
    rng = random.Random(seed)
    for _ in range(FILES_PER_SEED):
        assert_same_result(write(tmp_path, random_file(rng)))


def assumed_device(config: ClusterConfig) -> DeviceKind | None:
    return check(config, bounds=Bounds(states=10)).device


def test_files_algorithm_is_the_default() -> None:
    config = parse_corosync_conf(conf(3, *LMS)).cluster
    assert assumed_device(config) is DeviceKind.LMS


def test_edited_device_keeps_its_algorithm() -> None:
    config = parse_corosync_conf(conf(3, *LMS)).cluster
    assert config.device is not None
    assert assumed_device(replace(config, device=replace(config.device, votes=1))) is DeviceKind.LMS


@pytest.mark.parametrize("device", [CUSTOM, LMS])
def test_own_device_is_exclusive(device: tuple[str, ...]) -> None:
    """The default model of a `DeviceConfig` is "net", but the file's keys don't describe this device."""
    config = parse_corosync_conf(conf(3, *device)).cluster
    assert assumed_device(replace(config, device=DeviceConfig(votes=1))) is DeviceKind.EXCLUSIVE


def test_node_that_cannot_start_is_absent() -> None:
    text = conf(3).replace("10.0.0.2", "10.0.0.1")
    report = check(parse_corosync_conf(text).cluster)
    assert report.verdicts_on("one failure ends it", Reachability.HAPPENS)
