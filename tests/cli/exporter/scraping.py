"""Helpers for running `votequorum-ipc exporter` and scraping its metrics."""

from __future__ import annotations

import contextlib
import subprocess
import urllib.request
from collections.abc import Iterator

from prometheus_client.parser import text_string_to_metric_families

from harness.host import Host
from harness.waiting import DEADLINE
from tests.cli.command import start

PREFIX = "ha_cluster_corosync_"

Scrape = dict[tuple[str, frozenset[tuple[str, str]]], float]


def parsed(text: str) -> Scrape:
    """Parse a scrape into a mapping from (name, labels) to value. Fail if a series appears twice."""
    found: Scrape = {}
    for family in text_string_to_metric_families(text):
        for sample in family.samples:
            key = (sample.name, frozenset(sample.labels.items()))
            assert key not in found, key
            found[key] = sample.value
    return found


def value(scrape: Scrape, name: str, **labels: str) -> float | None:
    """Return the value of a sample, or None if there is no such sample."""
    full = name if name.startswith("ha_cluster_") else PREFIX + name
    return scrape.get((full, frozenset(labels.items())))


def text_of(url: str) -> str:
    """Fetch a URL and return the response body."""
    with urllib.request.urlopen(url, timeout=DEADLINE) as answer:
        body: bytes = answer.read()
    return body.decode()


def scraped(url: str) -> Scrape:
    """Fetch and parse the metrics at a URL."""
    return parsed(text_of(url))


@contextlib.contextmanager
def exporter(*arguments: str, host: Host | None = None) -> Iterator[str]:
    """Run the exporter on a free port for the duration of a `with` block, and yield its URL."""
    words = ("exporter", "--listen", "127.0.0.1:0", *arguments)
    with start(*words, stdout=subprocess.PIPE, host=host) as process:
        assert process.stdout
        line = process.stdout.readline()
        assert line.startswith("serving "), line
        yield line.split()[1]
        process.terminate()
        assert process.wait(DEADLINE) == 0
