"""Tests of the helpers that read logs."""

import time

from harness.logs import GrowingFile, parse_corosync_line


def test_incomplete_line_is_held_back(tmp_path):
    path = tmp_path / "log"
    file = GrowingFile(path)
    path.write_text("one\ntw")
    assert file.new_lines() == ["one"]
    assert file.new_lines() == []
    path.write_text("one\ntwo\n")
    assert file.new_lines() == ["two"]


def test_corosync_line_is_parsed():
    line = parse_corosync_line("Jan 10 06:57:30.250 notice  [TOTEM ] A new membership (1.9) was formed.")
    assert line.text == "A new membership (1.9) was formed."
    assert time.localtime(line.at)[1:6] == (1, 10, 6, 57, 30)
    assert line.at % 1 == 0.25
    assert parse_corosync_line("Assertion failed") is None
