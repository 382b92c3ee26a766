"""`check` warns if corosync stops waiting for the device before corosync-qnetd votes."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest

from .configurations import conf, run, with_totem, write


def qnetd_conf(
    timeout: int = 10_000, sync_timeout: int = 30_000, algorithm: str = "ffsplit", nodes: int = 2
) -> str:
    timeouts = [f"timeout: {timeout}", f"sync_timeout: {sync_timeout}"]
    net = ["net {", "host: q", f"algorithm: {algorithm}", "}"]
    return conf(nodes, "device {", "model: net", "votes: 1", *timeouts, *net, "}")


def checked(directory: Path, text: str, *options: str) -> dict[str, Any]:
    [report] = json.loads(run(write(directory, text), "--json", "--no-remedies", *options).stdout)
    return report


@pytest.mark.parametrize(
    ("token", "timeout", "sync_timeout", "algorithm", "measured"),
    [
        (3000, 10_000, 30_000, "ffsplit", 0),
        (3000, 10_000, 6000, "ffsplit", 0),
        (3000, 10_000, 5000, "ffsplit", 0.4),
        (3000, 10_000, 3000, "ffsplit", 2.6),
        (3000, 10_000, 3000, "lms", 4.0),
        (1000, 10_000, 5000, "ffsplit", 4.6),
        (3000, 5000, 5000, "ffsplit", 0),
        (1000, 5000, 5000, "ffsplit", 0),
        (3000, 30_000, 30_000, "ffsplit", 0),
        (3000, 40_000, 30_000, "ffsplit", 11.5),
    ],
)
def test_gap_matches_measurement(
    token: int, timeout: int, sync_timeout: int, algorithm: str, measured: float, tmp_path: Path
) -> None:
    """Measured with corosync 3.1.7 and corosync-qnetd 3.0.3, by unplugging a node just after a heartbeat."""
    report = checked(tmp_path, with_totem(qnetd_conf(timeout, sync_timeout, algorithm), f"token: {token}"))
    [verdict] = [each for each in report["verdicts"] if each["name"] == "one failure ends it"]
    assert (report["exit_code"], verdict["outcome"]) == (0, "CANNOT_HAPPEN")
    gap = re.search(r"for about ([\d.]+) s", verdict["text"])
    seconds = float(gap[1]) if gap else 0
    assert seconds == pytest.approx(measured, abs=0.5)
    assert bool(report["warnings"]) is bool(measured)
    assert ("interrupt quorum" in verdict["text"]) is bool(measured)
    assert ("interrupt quorum" in report["summary"]) is bool(measured)


@pytest.mark.parametrize(
    ("text", "options"),
    [
        pytest.param(qnetd_conf(40_000).replace("model: net", "model: disk"), [], id="other model"),
        pytest.param(qnetd_conf(40_000), ["--device", "exclusive"], id="other device"),
        pytest.param(qnetd_conf(40_000, algorithm="2nodelms"), [], id="2nodelms"),
        pytest.param(qnetd_conf(40_000, nodes=1), [], id="one node"),
        pytest.param(qnetd_conf(sync_timeout=5000, nodes=3), [], id="token coefficient"),
        pytest.param(with_totem(qnetd_conf(sync_timeout=5000), "consensus: 6000"), [], id="consensus"),
    ],
)
def test_no_false_alarm(text: str, options: list[str], tmp_path: Path) -> None:
    assert "sync_timeout" not in json.dumps(checked(tmp_path, text, *options))


@pytest.mark.parametrize("sync_timeout", [5400, 5500])
def test_narrow_margin_warns(sync_timeout: int, tmp_path: Path) -> None:
    """The timeouts add up to qnetd's 12 s, but real survivors lose quorum."""
    [warning] = checked(tmp_path, qnetd_conf(sync_timeout=sync_timeout))["warnings"]
    assert re.search(r"can lose quorum for up to 0\.\d+ s", warning)


@pytest.mark.parametrize("algorithm", ["2nodelms", "ffsplit"])
def test_verdict_names_2nodelms_limit(algorithm: str, tmp_path: Path) -> None:
    report = checked(tmp_path, qnetd_conf(algorithm=algorithm))
    [verdict] = [each for each in report["verdicts"] if each["name"] == "one failure ends it"]
    assert ("tie-breaker node" in verdict["text"]) is (algorithm == "2nodelms")


@pytest.mark.parametrize(
    ("algorithm", "options", "warns"),
    [("2nodelms", [], True), ("2nodelms", ["--device", "lms"], False), ("ffsplit", [], False)],
)
def test_2nodelms_warns(algorithm: str, options: list[str], warns: bool, tmp_path: Path) -> None:
    report = checked(tmp_path, qnetd_conf(algorithm=algorithm), *options)
    assert any("tie-breaker node" in warning for warning in report["warnings"]) is warns


def test_majority_is_not_interrupted(tmp_path: Path) -> None:
    """Three of four nodes don't need the device's vote, but two do."""
    output = run(write(tmp_path, qnetd_conf(40_000, nodes=4))).stdout
    assert "loss of quorum after a single failure: cannot happen" in output
    assert "token + consensus + sync_timeout" in output
    assert re.search(r"any 2 of .* crash +quorum can be interrupted", output)


@pytest.mark.parametrize("algorithm", ["ffsplit", "lms"])
@pytest.mark.parametrize(("timeout", "sync_timeout"), [(10_000, 5000), (40_000, 30_000), (10_000, 500)])
def test_remedies_close_the_gap(timeout: int, sync_timeout: int, algorithm: str, tmp_path: Path) -> None:
    text = qnetd_conf(timeout, sync_timeout, algorithm)
    [warning] = checked(tmp_path, text)["warnings"]
    remedies = re.findall(r"(\w*timeout): (\d+)", warning)
    assert remedies
    for key, value in remedies:
        assert checked(tmp_path, re.sub(rf"\b{key}: \d+", f"{key}: {value}", text))["warnings"] == []


def test_wait_for_all_prolongs_the_gap(tmp_path: Path) -> None:
    text = qnetd_conf(40_000).replace("device {", "wait_for_all: 1\ndevice {")
    output = run(write(tmp_path, text), "--no-remedies").stdout
    assert "interrupt quorum until all nodes are back" in output
    assert "for about" not in output


def test_text_and_html_show_the_gap(tmp_path: Path) -> None:
    page = tmp_path / "report.html"
    result = run(write(tmp_path, qnetd_conf(40_000)), "--html", page)
    for output in (result.stdout, page.read_text()):
        assert "depends on timing" in output
        assert "can lose quorum for about 11.4 s" in output
        assert "quorum can be interrupted for about 11.4 s" in output
    assert "summary good" not in page.read_text()


def test_plan_warns_about_new_file(tmp_path: Path) -> None:
    safe = write(tmp_path, qnetd_conf(), "safe.conf")
    slow = write(tmp_path, qnetd_conf(40_000), "slow.conf")
    for old, new in [(safe, slow), (slow, slow), (slow, safe)]:
        result = run("--from", old, new)
        assert result.exit_code == 0
        assert ("can lose quorum for about 11.4 s" in result.stdout) is (new == slow)
