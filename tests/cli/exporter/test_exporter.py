"""Tests for the exporter's HTTP, textfile and `--once` modes, including how it handles unknown values."""

from __future__ import annotations

import collections
import contextlib
import errno
import os
import random
import select
import shutil
import signal
import socket
import ssl
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NoReturn

import pytest
import trio
from prometheus_client import generate_latest

from harness.config import Config, Node
from harness.skipping import NOBODY
from harness.waiting import DEADLINE, eventually
from tests.against_corosync.heartbeats import FastHeartbeats
from tests.cli.command import as_nobody, run_cli, start
from tests.conftest import StartCluster, StartDaemon
from votequorum_ipc import CsError, RingId, TryAgain
from votequorum_ipc._addresses import KNOWN_SERVICES, locate
from votequorum_ipc.cli.exporter.collector import CorosyncCollector
from votequorum_ipc.cli.exporter.serving import MAX_CLIENTS, Poller, write_forever
from votequorum_ipc.node.overview import Observer, Overview
from votequorum_ipc.testing import DeviceConfig, Latency, SimulatedCluster, simulated_cluster

from .scraping import Scrape, exporter, parsed, scraped, text_of, value

in_thread = trio.to_thread.run_sync


async def test_metrics_match_ha_cluster_exporter() -> None:
    """The metrics are compatible with those of ha_cluster_exporter."""
    async with simulated_cluster(nodes=3, device=DeviceConfig(votes=1), expected_votes=4) as cluster:
        device = await cluster.connect(1)
        await device.qdevice_register("witness")
        info = await device.getinfo()
        result = await in_thread(partial(run_cli, "exporter", "--once", "--address", cluster.address(1)))
        scrape = parsed(result.stdout)
    assert result.returncode == 0
    assert value(scrape, "quorate") == 1
    for kind, expected in (
        ("expected_votes", info.node_expected_votes),
        ("highest_expected", info.highest_expected),
        ("total_votes", info.total_votes),
        ("quorum", info.quorum),
    ):
        assert value(scrape, "quorum_votes", type=kind) == expected
    assert value(scrape, "member_votes", node_id="2", node="node2", local="false") == 1
    assert value(scrape, "member_votes", node_id="1", node="node1", local="true") == 1
    assert value(scrape, "member_votes", node_id="0", node="witness", local="false") == 0
    assert value(scrape, "rings", node_id="1", number="0", address="127.0.0.1") == 1
    assert value(scrape, "ring_errors") == 0
    assert value(scrape, "ha_cluster_scrape_success", collector="corosync") == 1


async def test_ring_id_option_adds_label() -> None:
    async with simulated_cluster(nodes=2) as cluster:
        arguments = ("exporter", "--once", "--ring-id", "--address", cluster.address(1))
        scrape = parsed((await in_thread(partial(run_cli, *arguments))).stdout)
    assert [labels for name, labels in scrape if name.endswith("_rings") and "ring_id" in dict(labels)]


async def test_quorate_metric_is_omitted_if_unknown() -> None:
    """The metric is 0 without quorum, but absent while the daemon is down."""
    async with simulated_cluster(nodes=3) as cluster:
        changes: list[Callable[[], None]] = [
            lambda: None,
            lambda: cluster.kill(2, 3),
            lambda: cluster.kill(1),
            lambda: cluster.up(1, 2),
        ]
        quorate, alone, gone, back = await in_thread(_scraped_after, changes, cluster.address(1))

    def success(scrape: Scrape) -> float | None:
        return value(scrape, "ha_cluster_scrape_success", collector="corosync")

    assert (value(quorate, "quorate"), success(quorate)) == (1, 1)
    assert (value(alone, "quorate"), success(alone)) == (0, 1)
    assert (value(gone, "quorate"), success(gone)) == (None, 0)
    assert value(gone, "scrape_errors_total", service="quorum") == 1
    assert (value(back, "quorate"), success(back)) == (1, 1)


def _scraped_after(changes: list[Callable[[], None]], address: str) -> list[Scrape]:
    """Apply each change in turn, scrape the same exporter after each one, and return the scrapes."""
    scrapes = []
    with exporter("--address", address) as url:
        for change in changes:
            trio.from_thread.run_sync(change)
            scrapes.append(scraped(url))
    return scrapes


def _metrics_of(overview: Overview) -> Scrape:
    return parsed(generate_latest(CorosyncCollector(lambda: overview)).decode())


HOURS = 16 * 3600.0


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(2))
async def test_quorate_metric_matches_simulator_state(seed: int) -> None:
    """Apply random faults for 16 virtual hours. Only a synchronizing node may report unknown."""
    choose = random.Random(seed)
    told: collections.Counter[float | None] = collections.Counter()
    async with (
        simulated_cluster(
            nodes=4,
            device=DeviceConfig(votes=1),
            wait_for_all=bool(seed % 2),
            expected_votes=5,
            latency=Latency(seed=seed),
        ) as cluster,
        Observer(cluster.address(1), seconds=2 * DEADLINE) as patient,
        Observer(cluster.address(1), seconds=_SHORT_TIMEOUT) as impatient,
    ):
        while cluster.model.now < HOURS:
            _inject_random_fault(cluster, choose)
            # With wait_for_all, quorum is only gained while the device votes yes.
            if choose.random() < 0.7:
                await _vote(cluster, choose.random() < 0.8)
            if choose.random() < 0.9:
                cluster.advance(choose.uniform(1, 2400))
                cluster.settle()
            runs = cluster.model.nodes.get(1)
            # A node doesn't respond while it is synchronizing, and virtual time stands still during a query.
            answers = runs is None or not cluster.model.is_synchronising(1)
            said = value(_metrics_of(await (patient if answers else impatient).read()), "quorate")
            truth = None if runs is None else float(runs.votequorum.quorate)
            assert said in ({truth} if answers else {truth, None})
            told[said] += 1
    assert min(told[0], told[1], told[None]) >= 3, told


_SHORT_TIMEOUT = 0.1
"""The timeout to use when we don't expect a response, in seconds."""


def _inject_random_fault(cluster: SimulatedCluster, choose: random.Random) -> None:
    node = choose.choice([1, 2, 3, 4])
    group = [n for n in (1, 2, 3, 4) if choose.random() < 0.5]
    changes: list[Callable[[], None]] = [
        partial(cluster.kill, node),
        partial(cluster.up, node),
        partial(cluster.up, 1, 2, 3, 4),
        partial(cluster.up, 1, 2, 3, 4),
        partial(cluster.partition, group),
        partial(cluster.link, 1, 2, connected=False),
        cluster.heal,
    ]
    choose.choice(changes)()


async def _vote(cluster: SimulatedCluster, vote: bool) -> None:
    """Register a device on node 1 and cast one vote, if the node accepts the device."""
    if 1 in cluster.model.nodes and cluster.model.is_synchronising(1):
        return  # Advancing time would end the sync, which the test wants to observe.

    async def deliver_messages() -> None:
        # The response to `qdevice_register` takes virtual time, and closing the handle waits for it.
        while True:
            await trio.sleep(0.01)
            cluster.advance(0.01)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(deliver_messages)
        await _register_and_poll(cluster, vote)
        nursery.cancel_scope.cancel()


async def _register_and_poll(cluster: SimulatedCluster, vote: bool) -> None:
    with contextlib.suppress(CsError):
        async with await cluster.connect(1) as device:
            with contextlib.suppress(CsError):
                await device.qdevice_register("witness")
            ring_id = cluster.model.nodes[1].ring_id
            await device.qdevice_poll("witness", int(vote), RingId(ring_id.nodeid, ring_id.seq))


@pytest.mark.extended
def test_failed_link_and_hung_daemon_are_reported(
    start_cluster: StartCluster,
) -> None:
    """A frozen daemon makes quorum unknown, and a failed link counts as a ring error."""
    nodes = (Node(1, second_link=True), Node(2, second_link=True))
    pair = start_cluster(FastHeartbeats(nodes=nodes, totem={"token": 20000}, quorum={"two_node": 1}))
    node = pair[1]

    def ask(url: str) -> Scrape:
        with node.namespace():
            return scraped(url)

    def once(what: str, *samples: tuple[str, dict[str, str], float]) -> Scrape:
        """Scrape until all of these samples are present. On a busy machine, this can take a few tries."""

        def found() -> Scrape | None:
            scrape = ask(url)
            return scrape if all(value(scrape, name, **labels) == n for name, labels, n in samples) else None

        scrape = eventually(found, otherwise=lambda: what)
        assert scrape
        return scrape

    second = {"node_id": "2", "node": "node2", "link": "1"}
    with exporter("--timeout", "2", host=node.host) as url:
        first = second | {"link": "0"}
        scrape = once(
            "quorate with both links",
            ("quorate", {}, 1),
            ("link_connected", first, 1),
            ("link_connected", second, 1),
            ("service_up", {"service": "stats"}, 1),
        )
        for labels in (first, second):
            assert (value(scrape, "link_pings_sent_total", **labels) or 0) > 0
            assert (value(scrape, "link_down_total", **labels) or 0) == 1
        assert value(scrape, "token_losses_total", state="operational") == 0
        assert value(scrape, "margin_nodes") == 1
        with node.frozen():
            frozen = ask(url)
        assert value(frozen, "quorate") is None
        assert value(frozen, "service_up", service="quorum") == 0
        pair[2].run(["ip", "address", "del", "198.51.100.2/24", "dev", "eth0"], check=True)
        after = once(
            "quorate with a link that is down",
            ("quorate", {}, 1),
            ("ring_errors", {}, 1),
            ("link_connected", second, 0),
        )
        assert value(after, "rings", node_id="1", number="1", address="198.51.100.1") == 0


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
async def test_textfile_removed_on_signal(tmp_path: Path, number: signal.Signals) -> None:
    path = tmp_path / "corosync.prom"
    async with simulated_cluster(nodes=1) as cluster:
        await in_thread(_write_until, number, path, cluster.address(1))
    assert not path.exists()


def test_background_exporter_ignores_sighup() -> None:
    """An exporter that has no terminal keeps serving metrics after SIGHUP."""
    words = ("exporter", "--listen", "127.0.0.1:0", "--address", "@nothing-here-{service}")
    with start(*words, stdout=subprocess.PIPE) as process:
        assert process.stdout
        url = process.stdout.readline().split()[1]
        process.send_signal(signal.SIGHUP)
        for _ in range(2):
            assert value(scraped(url), "ha_cluster_scrape_success", collector="corosync") == 0


def test_malformed_request_gets_400(
    capfd: pytest.CaptureFixture[str],
) -> None:
    """The server must keep serving afterwards."""
    with exporter("--address", "@nothing-here-{service}") as url:
        where = "127.0.0.1", urllib.parse.urlsplit(url).port
        with socket.create_connection(where, timeout=DEADLINE) as client, client.makefile("rb") as answer:
            client.sendall(b"GET http://[ HTTP/1.1\r\n\r\n")
            assert answer.readline() == b"HTTP/1.0 400 Bad Request\r\n"
        assert scraped(url)
    assert "127.0.0.1: malformed request: Invalid IPv6 URL" in capfd.readouterr().err


async def test_textfile_removed_on_write_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, autojump_clock: trio.testing.MockClock
) -> None:
    """A stale file must not remain. The error is logged once, and writing is retried."""
    path = tmp_path / "corosync.prom"
    complaints: list[str] = []
    exists = []

    def full(*_: object) -> NoReturn:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    async with Observer("@nothing-here-{service}") as observer, trio.open_nursery() as nursery:
        with monkeypatch.context() as patched:
            write = partial(write_forever, Poller(observer), path, 10, complaints.append)
            nursery.start_soon(write)
            await trio.sleep(5)
            exists.append(path.exists())
            patched.setattr("prometheus_client.exposition.generate_latest", full)
            await trio.sleep(30)
            exists.append(path.exists())
        await trio.sleep(10)
        exists.append(path.exists())
        nursery.cancel_scope.cancel()
    assert exists == [True, False, True]
    assert complaints == [f"cannot write {path}: No space left on device; will retry"]
    assert list(tmp_path.iterdir()) == []


def test_textfile_option_rejects_a_fifo(tmp_path: Path, unused_address: str) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    result = run_cli("exporter", "--address", unused_address, "--textfile", str(pipe))
    assert (result.returncode, pipe.is_fifo()) == (64, True)


def test_once_flag_exits_nonzero_on_sigterm() -> None:
    """`--once` must not exit with status 0 before it knows the quorum state."""
    address = f"@hangs-{os.getpid()}-{{service}}"
    with contextlib.ExitStack() as stack:
        silent = [stack.enter_context(socket.socket(socket.AF_UNIX)) for _ in KNOWN_SERVICES]
        for service, listener in zip(KNOWN_SERVICES, silent, strict=True):
            listener.bind(locate(service, address)[0])
            listener.listen()
        with start("exporter", "--once", "--timeout", "100", "--address", address) as process:
            assert select.select(silent, [], [], DEADLINE)[0]
            process.terminate()
            assert process.wait(DEADLINE) != 0


def _write_until(number: signal.Signals, path: Path, address: str) -> None:
    with start("exporter", "--textfile", str(path), "--address", address) as process:
        eventually(path.exists)
        assert value(parsed(path.read_text()), "quorate") == 1
        process.send_signal(number)
        assert process.wait(DEADLINE) == 0


def test_invalid_corosync_address_is_rejected() -> None:
    """The address must contain `{service}` or end in a service name."""
    result = run_cli("exporter", "--address", "@leads-to-one-service")
    assert (result.returncode, result.stdout, result.stderr.count("\n")) == (1, "", 1)
    assert "from '@leads-to-one-service'; use a {service} placeholder" in result.stderr


def test_port_in_use_exits_1(unused_address: str) -> None:
    with exporter("--address", unused_address) as url:
        port = url.split(":")[2].split("/")[0]
        result = run_cli("exporter", "--address", unused_address, "--listen", f"127.0.0.1:{port}")
    assert (result.returncode, result.stderr.count("\n")) == (1, 1)


@pytest.mark.extended
@pytest.mark.skipif(
    shutil.which("promtool") is None, reason="promtool is not installed (apt install prometheus)"
)
async def test_promtool_accepts_metrics() -> None:
    async with simulated_cluster(nodes=3) as cluster:
        text = await in_thread(_fetch_metrics, cluster.address(1))
    await in_thread(_check_metrics, text)


def _check_metrics(text: str) -> None:
    argv = ["promtool", "check", "metrics"]
    checked = subprocess.run(argv, input=text, capture_output=True, text=True, check=False)
    assert (checked.returncode, checked.stdout, checked.stderr) == (0, "", "")


def _fetch_metrics(address: str) -> str:
    with exporter("--address", address) as url:
        return text_of(url)


async def test_link_metric_is_omitted_without_cfg(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the cfg service, links must not be reported as healthy."""

    async def refuses(*_: object) -> NoReturn:
        raise TryAgain("not now")

    async with (
        simulated_cluster(nodes=2) as cluster,
        Observer(cluster.address(1), seconds=DEADLINE) as observer,
    ):
        assert value(_metrics_of(await observer.read()), "ring_errors") == 0
        monkeypatch.setattr("votequorum_ipc.node.overview.read_links", refuses)
        scrape = _metrics_of(await observer.read())
    assert value(scrape, "ring_errors") is None
    assert value(scrape, "service_up", service="cfg") == 0
    assert value(scrape, "quorate") == 1


# --- TLS, and users without privileges ---


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with a certificate authority, and a certificate each for a server and a client."""
    if shutil.which("openssl") is None:
        pytest.skip("openssl is not installed")
    directory = tmp_path_factory.mktemp("tls")

    def openssl(*words: str) -> None:
        subprocess.run(["openssl", *words], cwd=directory, check=True, capture_output=True)

    new = ["req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2"]
    # Clients verify strictly, which requires this extension in a CA certificate.
    authority = ["-x509", "-addext", "keyUsage=critical,keyCertSign"]
    openssl(*new, *authority, "-subj", "/CN=authority", "-keyout", "ca.key", "-out", "ca.crt")
    (directory / "names").write_text("subjectAltName=IP:127.0.0.1\n")
    for name in ("server", "client"):
        openssl(*new, "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.csr")
        signed = ["x509", "-req", "-days", "2", "-CA", "ca.crt", "-CAkey", "ca.key", "-CAcreateserial"]
        openssl(*signed, "-in", f"{name}.csr", "-extfile", "names", "-out", f"{name}.crt")
    return directory


def test_tls_requires_client_certificate(certificates: Path, capfd: pytest.CaptureFixture[str]) -> None:
    options = {"--tls-cert": "server.crt", "--tls-key": "server.key", "--tls-client-ca": "ca.crt"}
    arguments = [word for option, file in options.items() for word in (option, str(certificates / file))]
    context = ssl.create_default_context(cafile=str(certificates / "ca.crt"))
    with exporter("--address", "@nothing-here-{service}", *arguments) as url:
        assert url.startswith("https://127.0.0.1:")
        with pytest.raises(OSError):  # noqa: PT011 the peer's refusal may come as a reset
            urllib.request.urlopen(url, context=context, timeout=DEADLINE).read()
        context.load_cert_chain(certificates / "client.crt", certificates / "client.key")
        with urllib.request.urlopen(url, context=context, timeout=DEADLINE) as answer:
            scrape = parsed(answer.read().decode())
        with pytest.raises(OSError):  # noqa: PT011 HTTP without TLS
            text_of(url.replace("https:", "http:"))
    told = [line.partition(": TLS handshake failed: ") for line in capfd.readouterr().err.splitlines()]
    assert [peer for peer, found, _ in told if found] == ["votequorum-ipc: 127.0.0.1"] * 2
    assert [line[:55] for line, found, _ in told if not found] == [
        "votequorum-ipc: the quorum state is unknown: nothing is"
    ]
    assert value(scrape, "ha_cluster_scrape_success", collector="corosync") == 0


def test_tls_certificate_is_reloaded(
    certificates: Path, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """A partly written file is ignored, and the previous certificate stays in use."""

    def install(name: str) -> str:
        for kind in ("key", "crt"):
            shutil.copy(certificates / f"{name}.{kind}", tmp_path / f"used.{kind}")
        return (certificates / f"{name}.crt").read_text()

    old = install("server")
    files = ["--tls-cert", str(tmp_path / "used.crt"), "--tls-key", str(tmp_path / "used.key")]
    with exporter("--address", "@nothing-here-{service}", *files) as url:
        where = "127.0.0.1", urllib.parse.urlsplit(url).port
        assert ssl.get_server_certificate(where) == old
        (tmp_path / "used.crt").write_text("half a certificate")
        assert [ssl.get_server_certificate(where) for _ in range(2)] == [old] * 2
        new = install("client")
        assert ssl.get_server_certificate(where) == new != old
    assert capfd.readouterr().err.count("still using the previous certificate") == 1


def test_idle_tls_clients_do_not_block_scrapes(
    certificates: Path,
) -> None:
    """Clients that never start a handshake must delay neither scrapes nor shutdown."""
    files = ["--tls-cert", str(certificates / "server.crt"), "--tls-key", str(certificates / "server.key")]
    context = ssl.create_default_context(cafile=str(certificates / "ca.crt"))
    with contextlib.ExitStack() as silent, exporter("--address", "@nothing-here-{service}", *files) as url:
        where = "127.0.0.1", urllib.parse.urlsplit(url).port
        for _ in range(2 * MAX_CLIENTS):
            silent.enter_context(socket.create_connection(where))
        with urllib.request.urlopen(url, context=context, timeout=DEADLINE) as answer:
            assert "ha_cluster_scrape_success" in answer.read().decode()


@pytest.mark.parametrize("admitted", [True, False])
def test_unprivileged_user_needs_uidgid(start_daemon: StartDaemon, admitted: bool) -> None:
    daemon = start_daemon(Config(uids=(NOBODY,) if admitted else ()))
    done = as_nobody(daemon, "exporter", "--once")
    scrape = parsed(done.stdout)
    assert done.returncode == (0 if admitted else 1)
    assert value(scrape, "quorate") == (1 if admitted else None)
    assert value(scrape, "ha_cluster_scrape_success", collector="corosync") == admitted
    for service in ("quorum", "cfg", "stats"):
        assert value(scrape, "service_up", service=service) == admitted
