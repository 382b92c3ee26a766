"""Check docs/library/use-the-client.md, and the program in examples/ that it refers to."""

import asyncio
import inspect
import re
import signal
import sys
from pathlib import Path
from typing import get_args, get_type_hints

import pytest

import votequorum_ipc
from harness.cluster import three_nodes
from harness.config import Config, Device, Node
from harness.host import ROOT
from harness.markdown import programs_with_output
from harness.waiting import DEADLINE, eventually
from votequorum_ipc import DispatchFlags, NodeInfo, Quorum, QuorumNotification, TryAgain, Votequorum, blocking
from votequorum_ipc.types import QuorumEvent, VotequorumEvent

pytestmark = pytest.mark.extended

EXAMPLE = ROOT / "examples" / "votequorum_client.py"
PAGE = (ROOT / "docs" / "library" / "use-the-client.md").read_text()
NAMES = ["query", "events", "failures", "vote", "callbacks", "quorum"]
PROGRAMS = dict(zip(NAMES, programs_with_output(PAGE), strict=True))
"""Each program with its output. test_examples.py runs them unchanged."""


def tables(first_heading: str) -> list[list[list[str]]]:
    """Return the rows of each table whose first column is `first_heading`, without the backticks."""
    found = []
    for body in re.findall(rf"^\| {first_heading} \|.*\n.*\n((?:\|.*\n)+)", PAGE, re.MULTILINE):
        lines = body.replace("`", "").splitlines()
        found.append([line.strip("| ").split(" | ") for line in lines])
    return found


[NODE_INFO_FIELDS] = tables("field")
VOTEQUORUM_EVENTS, QUORUM_EVENTS = tables("event")


def typed_fields(rows: list[list[str]]) -> list[tuple[str, object]]:
    """Return the name and the type of each field, looking the type up as a reader would import it."""
    return [(name, eval(annotation, dict(vars(votequorum_ipc)))) for name, annotation, _ in rows]


def test_node_info_fields_documented():
    assert typed_fields(NODE_INFO_FIELDS) == list(get_type_hints(NodeInfo).items())


@pytest.mark.parametrize(
    ("rows", "events"),
    [(VOTEQUORUM_EVENTS, VotequorumEvent), (QUORUM_EVENTS, QuorumEvent)],
    ids=["votequorum", "quorum"],
)
def test_events_documented(rows, events):
    documented = {name: fields.split(", ") for name, _, _, fields in rows}
    assert documented == {event.__name__: list(get_type_hints(event)) for event in get_args(events)}


@pytest.mark.parametrize(
    ("rows", "client"),
    [(VOTEQUORUM_EVENTS, Votequorum), (QUORUM_EVENTS, Quorum)],
    ids=["votequorum", "quorum"],
)
def test_callbacks_documented(rows, client):
    parameters = inspect.signature(client.initialize).parameters
    assert {callback for _, callback, _, _ in rows} == {
        name for name in parameters if name.endswith("_notify")
    }


@pytest.mark.parametrize("name", NAMES)
def test_with_detection_delay(name, capsys):
    program, output = PROGRAMS[name]
    options = re.search(r"`(detection_delay=.*?)`", PAGE)[1]
    delayed = program.replace(") as cluster:", f", {options}, token=1000) as cluster:")
    assert delayed != program
    exec(delayed, {})
    assert capsys.readouterr().out == output


def test_initialize_with_timeout(capsys):
    program, output = PROGRAMS["query"]
    call = "Votequorum.initialize(address=cluster.address(1))"
    limited = program.replace(
        f"async with {call} as vq:",
        f"with trio.fail_after({DEADLINE}):\n        vq = await {call}\n    async with vq:",
    )
    assert limited != program
    exec(limited, {})
    assert capsys.readouterr().out == output


class RealFaults:
    """Causes the simulator's faults on real nodes, as the reader does where the program calls `input`."""

    def __init__(self, cluster):
        self._cluster = cluster

    def partition(self, *groups):
        self._cluster.partition(*map(sorted, groups))

    def pause(self, nodeid):
        node = self._cluster[nodeid]
        node.signal(signal.SIGSTOP)
        eventually(lambda: "(stopped)" in Path(f"/proc/{node.pid}/status").read_text())

    def resume(self, nodeid):
        self._cluster[nodeid].signal(signal.SIGCONT)

    def kill(self, nodeid):
        self._cluster[nodeid].kill()


@pytest.mark.parametrize("name", NAMES)
def test_on_real_nodes(name, start_cluster, capsys):
    program, output = PROGRAMS[name]
    program = "\n".join([*program.splitlines()[:-2], "trio.run(main)"])
    program = program.replace("address=cluster.address(1)", "")
    config = Config(nodes=three_nodes())
    if name == "vote":
        config = Config(nodes=(Node(1), Node(2)), device=Device(votes=None, model="votequorum-ipc"))
    cluster = start_cluster(config)
    with cluster[1].namespace():
        exec(program, {"cluster": RealFaults(cluster)})
    assert capsys.readouterr().out == output


EXAMPLE_OUTPUT = """\
node 1: total votes 1, quorum 2
event: members (1,)
event: quorate=False
device: vote cast
event: quorate=True
node 1: total votes 2, quorum 2
"""


@pytest.mark.parametrize("transport", ["shm", "socket"])
def test_example_votes_and_unregisters(start_daemon, transport):
    nodes = (Node(1), Node(2, "127.0.0.2"))
    node = start_daemon(Config(nodes=nodes, transport=transport, device=Device(votes=None)))
    result = node.run([sys.executable, str(EXAMPLE)])
    assert (result.returncode, result.stderr, result.stdout) == (0, "", EXAMPLE_OUTPUT)
    flags = re.search(r"Flags:.*", node.run(["corosync-quorumtool", "-s"]).stdout)[0]
    assert "Qdevice" not in flags


RENAME_AFTER_POLL = """
import trio
from votequorum_ipc import Votequorum

qdevice_poll = Votequorum.qdevice_poll

async def poll_and_rename(vq, name, **options):
    await qdevice_poll(vq, name, **options)
    await vq.qdevice_update(name, "renamed")
    # corosync responds before the name has changed, and accepts the old name until then.
    while (await vq.getinfo()).qdevice_name != "renamed":
        await trio.sleep(0.005)

Votequorum.qdevice_poll = poll_and_rename
"""


def test_failed_cleanup_is_reported(start_daemon):
    """The device's vote still counts, so the example must not exit silently."""
    node = start_daemon(Config(nodes=(Node(1), Node(2, "127.0.0.2")), device=Device(votes=None)))
    result = node.run([sys.executable, "-c", RENAME_AFTER_POLL + EXAMPLE.read_text()])
    assert result.returncode == 1
    assert "InvalidParam" in result.stderr


HANG_IN_UNREGISTER = """
import trio
from votequorum_ipc import Votequorum

async def hang(vq, name):
    await trio.sleep_forever()

Votequorum.qdevice_unregister = hang
"""


def test_cleanup_timeout_is_reported(start_daemon):
    node = start_daemon(Config(nodes=(Node(1), Node(2, "127.0.0.2")), device=Device(votes=None)))
    result = node.run([sys.executable, "-c", HANG_IN_UNREGISTER + EXAMPLE.read_text()])
    assert result.returncode == 1
    assert "TooSlowError" in result.stderr


def test_device_has_unknown_state_in_events(start_daemon):
    node = start_daemon(Config(nodes=(Node(1), Node(2, "127.0.0.2")), device=Device(votes=None)))
    with node.host.namespace(), blocking.Votequorum.initialize() as vq:
        vq.qdevice_register("example")
        vq.trackstart()
        event = next(event for event in vq if isinstance(event, QuorumNotification))
    assert {each.node_id: each.state.name for each in event.nodes} == {1: "MEMBER", 0: "UNKNOWN_0"}


def test_add_reader_wakes_up_without_an_event(daemon):
    """ONE_NONBLOCKING then raises `TryAgain`, but ALL doesn't, and the handle stays usable."""

    async def main():
        events = []
        readable = asyncio.Event()
        loop = asyncio.get_running_loop()

        async def dispatch_forever(vq):
            while True:
                await readable.wait()
                readable.clear()
                await vq.dispatch(DispatchFlags.ONE_NONBLOCKING)

        async with asyncio.timeout(DEADLINE), Votequorum.initialize(quorum_notify=events.append) as vq:
            await vq.trackstart()
            loop.add_reader(vq.fileno(), readable.set)
            with pytest.raises(TryAgain):
                await dispatch_forever(vq)
            loop.remove_reader(vq.fileno())
            await vq.dispatch(DispatchFlags.ALL)
            info = await vq.getinfo()
        assert [event.quorate for event in events] == [info.quorate]

    asyncio.run(main())
