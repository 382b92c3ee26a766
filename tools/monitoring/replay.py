"""Runs a real Prometheus on prepared samples, so that queries can cover days without waiting for them."""

from __future__ import annotations

import contextlib
import json
import socket
import subprocess
import tempfile
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness.waiting import eventually


class Prometheus:
    """A client of Prometheus's HTTP API. Times are Unix timestamps."""

    def __init__(self, port: int) -> None:
        self._url = f"http://127.0.0.1:{port}/api/v1"

    def query(self, expression: str, time: int | None = None) -> list[Any]:
        """Return the series of an instant query, by default for the present."""
        if time is None:
            return self._get("query", query=expression)
        return self._get("query", query=expression, time=time)

    def query_range(self, expression: str, start: int, end: int, step: int) -> list[Any]:
        """Return the series of a range query."""
        return self._get("query_range", query=expression, start=start, end=end, step=step)

    def is_ready(self) -> bool:
        """Return whether the server accepts queries."""
        with contextlib.suppress(OSError):
            return bool(self.query("vector(1)", 0))
        return False

    def _get(self, path: str, **parameters: object) -> list[Any]:
        url = f"{self._url}/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            response = urllib.request.urlopen(url, timeout=10)
        except urllib.error.HTTPError as error:
            error.close()  # The exception keeps the response open.
            raise
        with response:
            series: list[Any] = json.load(response)["data"]["result"]
        return series


@contextlib.contextmanager
def prometheus_with(text: str) -> Iterator[Prometheus]:
    """Run Prometheus on OpenMetrics data for the duration of a `with` block."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "samples").write_text(text)
        Path(directory, "prometheus.yml").write_text("{}")
        blocks = ["promtool", "tsdb", "create-blocks-from", "openmetrics", "--quiet", "samples", "data"]
        subprocess.run(blocks, cwd=directory, check=True, stdout=subprocess.DEVNULL)
        with socket.create_server(("127.0.0.1", 0)) as free:
            port: int = free.getsockname()[1]
        argv = [
            "prometheus",
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            "--storage.tsdb.retention.time=100y",
            f"--web.listen-address=127.0.0.1:{port}",
            "--log.level=error",
        ]
        with subprocess.Popen(argv, cwd=directory) as process:
            try:
                server = Prometheus(port)
                eventually(server.is_ready, otherwise="Prometheus answers")
                yield server
            finally:
                process.terminate()
