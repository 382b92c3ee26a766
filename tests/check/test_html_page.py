"""Tests for `check --html`."""

from __future__ import annotations

from html.parser import HTMLParser
from itertools import combinations

import pytest

from tests.check.configurations import conf, run, write
from votequorum_ipc.check import Property, Side, StoryStep, check
from votequorum_ipc.check._advice.availability import Estimate, FailureProbabilities
from votequorum_ipc.check._rendering.downtime_plot import plot
from votequorum_ipc.check._rendering.html_page import page
from votequorum_ipc.check._rendering.scenario_diagram import layout_step
from votequorum_ipc.cluster import ClusterConfig


class Page(HTMLParser):
    """An HTML parser that checks that tags are properly nested, and records each element's attributes."""

    def __init__(self, html):
        super().__init__()
        self.open = []
        self.elements = []
        self.text = ""
        self.feed(html)
        assert self.open == []

    def handle_starttag(self, tag, attrs):
        self.elements.append((tag, dict(attrs)))
        if tag not in ("meta", "br"):
            self.open.append(tag)

    def handle_endtag(self, tag):
        assert self.open.pop() == tag

    def handle_data(self, data):
        self.text += data

    def classes(self, name):
        return [attrs.get("class") for tag, attrs in self.elements if tag == name]


def test_page_is_self_contained(tmp_path):
    """The page draws each step, and loads no external resources."""
    target = tmp_path / "page.html"
    file = write(tmp_path, conf(2, "two_node: 1"))
    assert run("--html", target, "--down", "0.01", "--accept", "split brain", file).exit_code == 0
    parsed = Page(target.read_text())
    assert not [
        tag for tag, attrs in parsed.elements if tag in ("script", "link") or {"src", "href"} & {*attrs}
    ]
    # One frame before the split and two after it.
    assert parsed.classes("rect") == ["frame quorate"] * 3
    assert parsed.classes("circle") == ["node quorate"] * 4 + ["marker"]
    assert len(parsed.classes("polyline")) == 2
    for text in ("happens (accepted)", "set two_node: 0", "probability 0.999900", "fencing"):
        assert text in parsed.text


def test_user_text_is_escaped():
    hostile = "<b>{{ 1 + 1 }}\x1b\udcff"
    report = check(ClusterConfig.of(2), properties=[Property(hostile, hostile, lambda _: hostile)])
    html = page(hostile, report, [hostile], sections={hostile: [hostile]})
    parsed = Page(html)
    assert parsed.classes("b") == []
    assert "Quorum check: <b>{{ 1 + 1 }}\\x1b\\udcff" in parsed.text
    assert html.replace("\n", "").isprintable()


def test_multiple_files_are_usage_error(tmp_path):
    files = [write(tmp_path, conf(3), name) for name in ("one.conf", "other.conf")]
    target = tmp_path / "page.html"
    assert run("--html", target, *files).exit_code == 64
    assert not target.exists()


def test_report_is_printed_if_html_write_fails(tmp_path):
    result = run("--html", tmp_path / "missing" / "page.html", write(tmp_path, conf(3)))
    assert result.exit_code == 1
    assert result.stdout.startswith("survives any single failure")
    assert result.stderr.endswith("page.html: No such file or directory\n")


def test_missing_jinja2_suggests_cli_extra(tmp_path, monkeypatch):
    monkeypatch.setattr("votequorum_ipc.cli.check.html.find_spec", lambda _: None)
    result = run("--html", tmp_path / "page.html", write(tmp_path, conf(3)))
    assert (result.exit_code, "'.[cli]'" in result.stderr) == (1, True)


@pytest.mark.parametrize("first_id", [1, 3_232_235_521])
@pytest.mark.parametrize("sizes", [(1, 1), (8, 7), (1,) * 16, (190, 190)])
def test_diagram_boxes_do_not_overlap(sizes, first_id):
    nodeids = iter(range(first_id, first_id + 400))
    sides = tuple(Side(tuple(next(nodeids) for _ in range(size)), ()) for size in sizes)
    diagram = layout_step(StoryStep(None, sides, (next(nodeids),)))
    assert diagram.width <= 450
    for a, b in combinations(diagram.frames, 2):
        assert a.x + a.width <= b.x or a.y + a.height <= b.y


def test_plot_shows_downtime_of_one_node_cluster():
    """The curve of one node equals the reference line, and passes through the marker."""
    result = plot(Estimate(ClusterConfig.of(1), FailureProbabilities(node=0.01)))
    assert result.cluster == result.single_node
    assert result.marker in result.cluster
    x, y = result.marker
    heights = {label: position for position, label in result.y_ticks.items()}
    assert result.x_ticks[x] == "1%"
    assert heights["30 days"] < y < heights["1 day"]
