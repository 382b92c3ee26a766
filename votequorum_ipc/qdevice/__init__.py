"""Write your own quorum device: an extra vote in the cluster, controlled by your code.

```python
async def vote(view: View) -> bool:  # Called periodically, and immediately after each membership change.
    return await my_storage_is_mine(view.members)


trio.run(run_qdevice, "shared-disk", vote, restrict_keyboard_interrupt_to_checkpoints=True)
```

`run_qdevice` runs the polling loop, and `QuorumDevice` is for programs that need their own loop. `Lease` and
`Commands` are ready-made vote callbacks. docs/library/write-a-device.md explains which callbacks are safe.
"""

from .._process.session import Outcome
from .commands import Command, Commands
from .device import QuorumDevice, View
from .lease import Lease, LeaseStore
from .lease_directory import LeaseDirectory
from .record import Ballot
from .run import Vote, run_qdevice
from .schedule import Timeouts

__all__ = [
    "Ballot",
    "Command",
    "Commands",
    "Lease",
    "LeaseDirectory",
    "LeaseStore",
    "Outcome",
    "QuorumDevice",
    "Timeouts",
    "View",
    "Vote",
    "run_qdevice",
]
