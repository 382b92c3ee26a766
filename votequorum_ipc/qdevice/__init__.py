"""Quorum devices: an extra vote in corosync's quorum, decided by your own code.

```python
async def vote(view: View) -> bool:  # asked at each interval, and at once when the membership changes
    return await my_storage_is_mine(view.members)


trio.run(run_qdevice, "shared-disk", vote)
```

`run` is the loop, and `device` one registered device for programs with their own. `schedule` knows when a
decision is due, and until when its answer counts. What a vote means: docs/quorum-devices.md.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from .._process.session import Outcome as Outcome
    from .commands import Command as Command
    from .commands import Commands as Commands
    from .device import QuorumDevice as QuorumDevice
    from .device import View as View
    from .lease import Lease as Lease
    from .lease import LeaseDirectory as LeaseDirectory
    from .lease import LeaseStore as LeaseStore
    from .record import Ballot as Ballot
    from .run import Vote as Vote
    from .run import run_qdevice as run_qdevice
    from .schedule import Timeouts as Timeouts

_HOMES: Final = {
    "Ballot": "record",
    "Command": "commands",
    "Commands": "commands",
    "Lease": "lease",
    "LeaseDirectory": "lease",
    "LeaseStore": "lease",
    "Outcome": "commands",
    "QuorumDevice": "device",
    "Timeouts": "schedule",
    "View": "device",
    "Vote": "run",
    "run_qdevice": "run",
}
"""Names, and the modules that have them. They import a lot that is not needed to read a record."""

__all__ = [*_HOMES]


def __getattr__(name: str) -> Any:
    if name not in _HOMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(f".{_HOMES[name]}", __name__), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *_HOMES})
