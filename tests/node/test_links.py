"""Tests that a link's MTU is blamed only if it is the cause."""

import pytest

from harness.config import ENCRYPTED_TOTEM, Config, Node
from harness.installation import demands_encryption
from harness.waiting import DEADLINE, eventually
from tests.cli.command import status
from tests.conftest import StartCluster, StartDaemon
from votequorum_ipc.daemon.node.keys import Key
from votequorum_ipc.node.overview import Observer
from votequorum_ipc.testing import simulated_cluster
from votequorum_ipc.types import ValueType


class Secauth(Config):
    """A configuration that is encrypted by `secauth` alone."""

    def _totem(self):
        pairs = [(key, value) for key, value in super()._totem() if not key.startswith("crypto_")]
        return [*pairs, ("secauth", "on"), ("key", ENCRYPTED_TOTEM["key"])]


def test_absent_node_with_secauth(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Secauth(nodes=(Node(1), Node(2, address="127.0.0.2")), knet=True))
    result = status(daemon)
    (link,) = result["links"]
    assert link["mtu"] < 482  # the minimum without encryption
    assert (link["connected"], result["remarks"]) == (False, [])


@pytest.mark.parametrize("config", [Config, Secauth])
def test_heartbeats_reveal_encryption(start_cluster: StartCluster, config: type[Config]) -> None:
    cluster = start_cluster(config(nodes=(Node(1), Node(2)), knet=True))
    eventually(lambda: status(cluster[1])["links"][0]["connected"])
    command = ["corosync-cmapctl", "-m", "stats", "-g", "stats.knet.handle.tx_crypt_packets"]
    packets = int(cluster[1].run(command, check=True).stdout.split()[-1])
    assert (packets > 0) == (config is Secauth or demands_encryption())


@pytest.mark.parametrize(
    ("totem", "encrypted_packets", "minimum"),
    [
        ({}, 0, 482),
        ({}, 9, 421),
        ({"secauth": "on"}, 9, 421),
        ({"secauth": "off"}, 0, 482),
        ({"crypto_cipher": "aes256", "crypto_hash": "sha256"}, 9, 421),
        ({"secauth": "on", "crypto_cipher": "none"}, 9, 450),
        ({"secauth": "on", "crypto_hash": "sha512"}, 9, 389),
    ],
)
async def test_minimum_mtu(totem: dict[str, str], encrypted_packets: int, minimum: int) -> None:
    async with (
        simulated_cluster(nodes=2) as cluster,
        Observer(cluster.address(1), seconds=DEADLINE) as observer,
    ):
        for name in ("secauth", "crypto_cipher", "crypto_hash"):
            cluster._node(1).icmap.put(
                f"totem.{name}", Key.of(ValueType.STRING, totem[name]) if name in totem else None
            )
        cluster.set_statistic(1, "stats.knet.handle.tx_crypt_packets", encrypted_packets)
        for mtu, connected, too_small in [
            (minimum, True, False),
            (minimum - 1, True, True),
            (300, False, False),
        ]:
            cluster.link(1, 2, mtu=mtu, connected=connected)
            (link,) = (await observer.read()).links
            assert link.too_small == too_small, mtu
