"""`python -m tools.monitoring.alerting`: test the alert rules with a real Prometheus and a real cluster.

The cluster has three nodes, each with two links and an exporter. No alert may fire during the first few
minutes. After that, each injected failure must trigger the expected alert on the expected node.
"""

from __future__ import annotations

import contextlib
import signal
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import click

from harness import installation, leftovers, requirements
from harness.cluster import Cluster, cluster
from harness.config import PATIENT_TOTEM, Config, Node
from tests.exporter.scraping import exporter
from tests.exporter.test_monitoring import Prometheus, prometheus

PORT: Final = 9664
ALERT_TIMEOUT: Final = 600.0
"""Seconds within which an alert must fire. The rules have delays of up to five minutes."""

_SCRAPE_SECONDS: Final = 10
"""The scrape interval and timeout. It must exceed the exporter's own timeout of five seconds."""

Alert = tuple[str, str]
"""An alert's name and its `instance` label."""


class Trial:
    """A cluster with its exporters and a Prometheus server."""

    def __init__(self, nodes: Cluster, directory: Path, stack: contextlib.ExitStack) -> None:
        self.nodes = nodes
        self.exporters: dict[int, contextlib.ExitStack] = {}
        for node in nodes:
            self.exporters[node.nodeid] = stack.enter_context(contextlib.ExitStack())
            running = exporter("--listen", self.instance(node.nodeid), host=node.host)
            self.exporters[node.nodeid].enter_context(running)
        self._host = nodes[1].host
        targets = map(self.instance, nodes.nodes)
        self._server: Prometheus = stack.enter_context(
            prometheus(directory, *targets, prefix=self._host.command([]), seconds=_SCRAPE_SECONDS)
        )

    def instance(self, nodeid: int) -> str:
        """Return a node's `instance` label."""
        address = next(node.address for node in self.nodes[nodeid].config.nodes if node.nodeid == nodeid)
        return f"{address}:{PORT}"

    def firing(self) -> set[Alert]:
        """Return the alerts that are currently firing."""
        with self._host.namespace():
            found = self._server.query('ALERTS{alertstate="firing"}')
        return {(one["metric"]["alertname"], one["metric"].get("instance", "")) for one in found}

    def wait_for(self, name: str, nodeid: int) -> None:
        """Wait until an alert fires, and print how long that took."""
        since = time.monotonic()
        while (name, self.instance(nodeid)) not in self.firing():
            if time.monotonic() - since > ALERT_TIMEOUT:
                raise click.ClickException(f"{name} did not fire on node {nodeid}; firing: {self.firing()}")
            time.sleep(1)
        click.echo(f"  {name} on node {nodeid}, after {time.monotonic() - since:.0f} s")


def _shrink_mtu(nodes: Cluster) -> None:
    """Make the MTU of node 2's second link too small for knet's data packets."""
    address = f"{Node(2).second_address}/24"
    for line in (
        f"address del {address} dev eth0",
        "link add link eth0 name small mtu 400 type macvlan mode bridge",
        "link set small up",
        f"address add {address} dev small",
    ):
        nodes[2].run(["ip", *line.split()], check=True)


FAILURES: Final[tuple[tuple[str, Callable[[Trial], None], str, int], ...]] = (
    ("a link without data", lambda trial: _shrink_mtu(trial.nodes), "CorosyncLinkWithoutData", 2),
    ("an exporter dies", lambda trial: trial.exporters[2].close(), "QuorumExporterDown", 2),
    ("corosync hangs", lambda trial: trial.nodes[3].signal(signal.SIGSTOP), "QuorumUnknown", 3),
    ("quorum is lost", lambda trial: trial.nodes[2].kill(), "QuorumLost", 1),
    ("corosync is killed", lambda trial: trial.nodes[1].kill(), "QuorumUnknown", 1),
)
"""The description of each failure, how to inject it, the expected alert, and the affected node."""


@click.command()
@click.option("--minutes", default=5.0, show_default=True, help="Duration of the healthy phase.")
def main(minutes: float) -> None:
    """Check that a healthy cluster triggers no alerts, then inject failures that must trigger them."""
    installation.put_on_path()
    if reason := requirements.missing():
        raise click.ClickException(reason)
    leftovers.reap()
    config = Config(tuple(Node(number, second_link=True) for number in (1, 2, 3)), totem=PATIENT_TOTEM)
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        trial = Trial(stack.enter_context(cluster(config, directory)), directory, stack)
        end = time.monotonic() + 60 * minutes
        while time.monotonic() < end:
            time.sleep(1)
            with contextlib.suppress(OSError):  # Prometheus may still be starting
                if firing := trial.firing():
                    raise click.ClickException(f"alerts fired on a healthy cluster: {firing}")
        click.echo(f"healthy cluster: no alerts for {minutes:g} minutes")
        for what, fail, alert, nodeid in FAILURES:
            click.echo(what)
            fail(trial)
            trial.wait_for(alert, nodeid)


if __name__ == "__main__":
    main()
