"""Keeps an earlier device's unregistration from undoing a new registration.

While the token is lost, the unregistration waits in totem's queue. The synchronization of the next ring has a
queue of its own, so it would complete the registration first. A cpg join uses the ordinary queue, and so
completes after the unregistration.
"""

from __future__ import annotations

import contextlib
from typing import Final

from .._retry import retry
from .._runtime.backend import move_on_after
from .._runtime.silence import move_on_after_silence
from ..errors import CsError, Timeout
from ..ipc import Connection
from ..node._following.token_probe import TokenProbe

_RESPONSE_TIMEOUT: Final = 1.0
"""Seconds to wait for cpg to accept or refuse the join, which it does without the token."""


async def wait_for_queued_messages(probe: TokenProbe, timeout: float) -> None:
    """Wait until totem has delivered what this node has queued, unless cpg is unavailable."""
    with move_on_after(timeout), contextlib.suppress(CsError):
        cpg = await retry(start_join, probe)  # corosync refuses it while the nodes synchronize.
        while not probe.has_completed():
            await cpg.wait_for_news()
    await probe.reset()


async def start_join(probe: TokenProbe) -> Connection:
    """Like `TokenProbe.start`, but raise `Timeout` if cpg is silent."""
    with move_on_after_silence(_RESPONSE_TIMEOUT):
        return await probe.start()
    raise Timeout("cpg is not responding")
