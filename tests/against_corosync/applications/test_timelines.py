"""An application sees the same states, starts and stops on the simulator as on real nodes."""

from operator import methodcaller

import pytest

from harness.config import Config, Device, Node
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf

from .scenarios import differences, reproduce, simulate

pytestmark = pytest.mark.extended

DEFAULT_TOTEM = {"token": 3000, "token_coefficient": 650}


def steps_of(scenario, size):
    """The faults hit the last node, or the last two of five."""
    majority = range(1, (size + 1) // 2 + 1)
    minority = range(majority.stop, size + 1)
    kill, leave, up, pause, resume = (
        methodcaller(name, size) for name in ("kill", "leave", "up", "pause", "resume")
    )
    return {
        "crash": [[kill], [up]],
        "stop": [[leave], [up]],
        "restart": [[leave, up]],
        "pause": [[pause], [resume]],
        "partition": [[methodcaller("partition", majority, minority)], [methodcaller("heal")]],
    }[scenario]


def cases():
    for scenario in ("crash", "stop", "restart", "pause", "partition"):
        for size in (2, 3, 5):
            for device in (None, Device()):
                is_quick = (scenario, size, device) == ("partition", 3, None)
                mark = pytest.mark.slow if is_quick else pytest.mark.thorough
                name = f"{scenario}-{size}-{'device' if device else 'plain'}"
                yield pytest.param(scenario, size, device, id=name, marks=mark)


@pytest.mark.parametrize(("scenario", "size", "device"), list(cases()))
def test_timelines_match(start_cluster, scenario, size, device):
    nodes = tuple(Node(nodeid) for nodeid in range(1, size + 1))
    cluster = start_cluster(Config(nodes=nodes, device=device, knet=True, totem=DEFAULT_TOTEM))
    config = parse_corosync_conf((cluster[1].directory / "corosync.conf").read_text()).cluster
    steps = steps_of(scenario, size)

    simulated = simulate(config, steps)
    real = reproduce(cluster, config, steps, simulated)

    found = []
    for step, ours, theirs in zip(steps, simulated[1:], real[1:], strict=True):
        found += [f"after {step}, {difference}" for difference in differences(ours, theirs)]
    assert not found, "\n".join(found)
