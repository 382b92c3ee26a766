"""The debug log shows each message in words, if it was on at the connect."""

from __future__ import annotations

import logging

import pytest

from votequorum_ipc.blocking import Votequorum
from votequorum_ipc.testing import simulated_cluster_in_process


@pytest.mark.parametrize("level", [logging.DEBUG, logging.INFO])
def test_each_message_is_logged_in_words_if_the_log_was_on(
    caplog: pytest.LogCaptureFixture, level: int
) -> None:
    with (
        simulated_cluster_in_process(nodes=3) as cluster,
        caplog.at_level(level, "votequorum_ipc"),
        Votequorum.initialize(address=cluster.address(1)) as vq,
    ):
        vq.getinfo(3)
        vq.setexpected(4)
    assert caplog.messages == [
        "votequorum -> getinfo(nodeid 3)",
        "votequorum <- OK, quorate, 3 of 3 votes",
        "votequorum -> setexpected(expected votes 4)",
        "votequorum <- OK",
    ] * (level == logging.DEBUG)
