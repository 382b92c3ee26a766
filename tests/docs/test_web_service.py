"""Health endpoints under real uvicorn and gunicorn, with concurrent clients and a real corosync."""

import collections
import concurrent.futures
import contextlib
import http.client
import json
import re
import signal
import sys
import threading
from pathlib import Path

import pytest

from harness.config import Config
from harness.host import ROOT
from harness.markdown import code_blocks
from harness.waiting import DEADLINE, eventually

pytestmark = pytest.mark.extended

FASTAPI_GUIDE, FLASK_GUIDE = code_blocks((ROOT / "docs" / "library" / "web-service.md").read_text(), "python")

HANDLE_PER_REQUEST = """
from fastapi import Depends, FastAPI
from votequorum_ipc import as_dict, blocking

app = FastAPI()

def votequorum():
    with blocking.Votequorum.initialize() as handle:
        yield handle

@app.get("/health")
def health(handle=Depends(votequorum)):
    return as_dict(handle.getinfo())
"""

SHARED_HANDLE = """
from flask import Flask
from votequorum_ipc import as_dict, blocking

app = Flask(__name__)
handle = blocking.Votequorum.initialize()

@app.get("/health")
def health():
    return as_dict(handle.getinfo())
"""

UVICORN = ["uvicorn", "--no-access-log"]
THREADS = ["gunicorn", "--threads", "4"]
GEVENT = ["gunicorn", "-k", "gevent"]

THOROUGH = pytest.mark.thorough

loads = pytest.mark.parametrize(("clients", "requests"), [(10, 60), pytest.param(50, 5000, marks=THOROUGH)])


def get_health():
    """Request the endpoint. The servers' default port is free in the daemon's network namespace."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", 8000, timeout=DEADLINE)) as connection:
        connection.request("GET", "/health")
        response = connection.getresponse()
        body = response.read()
    if response.status not in (200, 503):
        return response.status, body.decode()
    return response.status, json.loads(body)


def is_healthy():
    try:
        return get_health()[0] == 200
    except ConnectionRefusedError:
        return False


@contextlib.contextmanager
def serving(daemon, directory, program, server):
    """Run a program under a server. On exit, check that it leaked no file descriptor and logged no error."""
    pytest.importorskip(server[0])
    if "gevent" in server:
        pytest.importorskip("gevent")
    (directory / "app.py").write_text(program)
    log = directory / "server.log"
    environment = ["env", f"--chdir={directory}", f"HOME={directory}", f"PYTHONPATH={ROOT}"]
    process = daemon.host.start([*environment, sys.executable, "-m", *server, "app:app"], log)
    try:
        with daemon.namespace():
            eventually(lambda: not process.alive or is_healthy())
            assert process.alive, log.read_text()
            booted = re.search(r"Booting worker with pid: (\d+)", log.read_text())
            descriptors = Path(f"/proc/{booted[1] if booted else process.pid}/fd")
            before = len(list(descriptors.iterdir()))
            yield
            eventually(is_healthy)
            eventually(lambda: len(list(descriptors.iterdir())) <= before)
    finally:
        process.signal(signal.SIGTERM)
        process.wait()
    assert "Traceback" not in log.read_text()


class Load:
    """Clients that send requests continuously, and group the responses by the daemon's state."""

    def __init__(self):
        self.responses = collections.defaultdict(list)
        self._phase = "changing"
        self._stopped = False
        self._progress = threading.Condition()

    @contextlib.contextmanager
    def running(self, clients):
        with concurrent.futures.ThreadPoolExecutor(clients) as pool:
            futures = [pool.submit(self._send_requests) for _ in range(clients)]
            try:
                yield
            finally:
                self._stopped = True
                for future in futures:
                    future.result()

    def collect(self, phase, count):
        """Wait for `count` requests that both start and finish in this phase."""
        with self._progress:
            self._phase = phase
            while len(self.responses[phase]) < count:
                assert self._progress.wait(DEADLINE)
            self._phase = "changing"

    def _send_requests(self):
        while not self._stopped:
            phase = self._phase
            response = get_health()
            with self._progress:
                self.responses[phase if phase == self._phase else "changing"].append(response)
                self._progress.notify()


def outcomes(responses):
    """Count the status codes and states. Count timeouts separately, because a busy machine can cause them."""
    counts = collections.Counter()
    for status, body in responses:
        assert status in (200, 503), body
        late = body["error"] is not None and body["error"]["code"] in ("TIMEOUT", "TRY_AGAIN")
        counts["late" if late and status == 503 else (status, body["state"])] += 1
    return counts


@loads
@pytest.mark.parametrize(
    ("program", "server"),
    [
        pytest.param(FASTAPI_GUIDE, UVICORN, id="fastapi"),
        pytest.param(FLASK_GUIDE, [*THREADS, "--preload"], id="flask-threads-preload"),
        pytest.param(FLASK_GUIDE, GEVENT, id="flask-gevent", marks=THOROUGH),
        pytest.param(FLASK_GUIDE, [*GEVENT, "--preload"], id="flask-gevent-preload"),
    ],
)
def test_health_endpoint_recovers_after_restart(start_daemon, tmp_path, program, server, clients, requests):
    """The endpoint returns 503 while corosync is stopped, and 200 once it has restarted."""
    pytest.importorskip("fastapi" if program is FASTAPI_GUIDE else "flask")
    daemon = start_daemon(Config())
    load = Load()
    with serving(daemon, tmp_path, program, server), load.running(clients):
        load.collect("running", requests // 2)
        daemon.stop()
        load.collect("stopped", requests // 4)
        daemon.start()
        daemon.wait_ready()
        load.collect("restarted", requests // 2)

    counts = {phase: outcomes(responses) for phase, responses in load.responses.items()}
    print(counts)
    assert counts["running"].keys() - {"late"} == {(200, "QUORATE")}
    assert counts["stopped"].keys() - {"late"} == {(503, "UNKNOWN")}
    assert counts["restarted"].keys() - {"late"} == {(200, "QUORATE")}
    assert counts["changing"].keys() <= {"late", (200, "QUORATE"), (503, "NOT_QUORATE"), (503, "UNKNOWN")}


@loads
@pytest.mark.parametrize(
    ("program", "server"),
    [
        pytest.param(HANDLE_PER_REQUEST, UVICORN, id="fastapi-handle-per-request"),
        pytest.param(SHARED_HANDLE, THREADS, id="flask-threads-shared-handle"),
        pytest.param(SHARED_HANDLE, GEVENT, id="flask-gevent-shared-handle", marks=THOROUGH),
    ],
)
def test_synchronous_api_serves_many_requests(start_daemon, tmp_path, program, server, clients, requests):
    pytest.importorskip("fastapi" if program is HANDLE_PER_REQUEST else "flask")
    daemon = start_daemon(Config())
    load = Load()
    with serving(daemon, tmp_path, program, server), load.running(clients):
        load.collect("running", requests)

    for status, info in load.responses["running"] + load.responses["changing"]:
        assert status == 200, info
        assert (info["node_id"], info["total_votes"], info["quorate"]) == (1, 1, True)
