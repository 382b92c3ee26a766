"""After a program's own imports, the library imports nothing and reads none of its files.

The program may have dropped its privileges by then, or an upgrade may have replaced the files.
"""

import subprocess
import sys

import pytest

from harness.backends import LOOPS_IMPORTED, WATCH_IMPORTS
from harness.waiting import DEADLINE
from votequorum_ipc.testing import DeviceConfig, simulated_cluster_in_thread

pytestmark = pytest.mark.extended

PRELUDE = """
import logging, os, sys
import votequorum_ipc as v

logging.getLogger("votequorum_ipc").setLevel(logging.DEBUG)
address = sys.argv[1]

def audit(event, args):
    if event == "import" or (event == "open" and str(args[0]).startswith(v.__path__[0])):
        print(event, args[0])

async def finish(result):
    return result

async def finish_async(result):
    return await result

async def use(api, result_of):
    at = lambda service: v.ipc.sibling(address, service)
    for missing in ["@missing-{service}", "/missing/{service}"]:
        try:
            await result_of(api.Votequorum.initialize(address=missing))
        except v.Library:
            pass
    v.as_dict(await result_of(api.cluster_status(address)))
    vq = await result_of(api.Votequorum.initialize(address=at("votequorum")))
    await result_of(vq.trackstart())
    await result_of(vq.dispatch(v.DispatchFlags.ONE))
    await result_of(vq.qdevice_register("d\\xe9vice"))
    cmap = await result_of(api.Cmap.initialize(address=at("cmap")))
    await result_of(cmap.items())
    cfg = await result_of(api.Cfg.initialize(address=at("cfg")))
    await result_of(cfg.get_node_addrs(1))
    await result_of(cfg.node_status_get(1))
    cpg = await result_of(api.Cpg.initialize(address=at("cpg")))
    await result_of(cpg.join("group"))
    await result_of(cpg.mcast(b"hello"))
    await result_of(cpg.next_event())
    for handle in (vq, cmap, cfg, cpg):
        await result_of(handle.finalize())
    watcher = api.watch_quorum(address)
    v.as_dict(await result_of(watcher.current()))
    await result_of(watcher.aclose() if api is v else watcher.close())
"""

ASYNC_MAIN = """
from votequorum_ipc.qdevice import run_qdevice

async def vote(view):
    print("done", flush=True)
    os._exit(0)

async def run_device():
    await run_qdevice("d\\xe9vice", vote, address=address)

async def main():
    sys.addaudithook(audit)
    await use(v, finish_async)
    await v.run_while_quorate(run_device, address=address)
"""

PROGRAMS = {
    "trio": PRELUDE + ASYNC_MAIN + "import trio; trio.run(main)",
    "asyncio": PRELUDE + ASYNC_MAIN + "import asyncio; asyncio.run(main())",
    "blocking": WATCH_IMPORTS
    + PRELUDE
    + f"""
sys.addaudithook(audit)
for _ in use(v.blocking, finish).__await__():
    pass
assert not ({LOOPS_IMPORTED})
print("done")
""",
}


@pytest.mark.parametrize("backend", PROGRAMS)
def test_api_calls_do_not_import_modules(backend):
    with simulated_cluster_in_thread(nodes=3, device=DeviceConfig()) as cluster:
        command = [sys.executable, "-c", PROGRAMS[backend], cluster.address(1)]
        result = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE, check=False)
    assert (result.stdout, result.stderr) == ("done\n", "")
