"""Fuzz a libqb server or client with test cases from `votequorum_ipc.strategies`.

The program under test can be written in any language. `check_server` and `check_client` run one case from
start to finish. If you want to write your own check, use these building blocks:

- `serving` starts and stops a server process, and `attack` sends it a sequence of steps.
- `hostile_server` runs a server that follows a script.
- `answers` makes a series of library calls and returns the results, so that you can compare two servers.
- `conversations` turns a recording into steps.

Everything except `attack` and `serving` requires hypothesis, which the `fuzz` extra installs.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from .._util.lazy import lazy_attributes
from .attacker import attack
from .command import serving

if TYPE_CHECKING:
    from .calling import answers
    from .checks import ClientRun, ProgramFailed, check_client, check_server
    from .recorded import conversations
    from .server import hostile_server
else:
    __getattr__, __dir__ = lazy_attributes(
        __name__,
        {
            "ClientRun": ".checks",
            "ProgramFailed": ".checks",
            "answers": ".calling",
            "check_client": ".checks",
            "check_server": ".checks",
            "conversations": ".recorded",
            "hostile_server": ".server",
        },
    )

__all__ = [
    "ClientRun",
    "ProgramFailed",
    "answers",
    "attack",
    "check_client",
    "check_server",
    "conversations",
    "hostile_server",
    "serving",
]
