"""Options, runners and output helpers shared by the subcommands."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..._util.lazy import lazy_attributes
from ..._util.printing import json_text as json_text
from ..._util.printing import printable as printable
from ..._util.printing import utc_now as utc_now
from ..._util.printing import utc_text as utc_text
from .groups import CommandGroup as CommandGroup
from .groups import Subcommands as Subcommands
from .one_shot import on_votequorum as on_votequorum
from .one_shot import run_without_loop as run_without_loop
from .parameters import DEFAULT_TIMEOUT as DEFAULT_TIMEOUT
from .parameters import MAX_VOTES as MAX_VOTES
from .parameters import Seconds as Seconds
from .parameters import address_option as address_option
from .parameters import options as options
from .parameters import seconds_option as seconds_option
from .parameters import timeout_option as timeout_option
from .reporting import FAILED as FAILED
from .reporting import exit_with_error as exit_with_error
from .reporting import fail as fail
from .reporting import print_error as print_error
from .reporting import print_json as print_json
from .reporting import print_json_result as print_json_result
from .reporting import print_result as print_result

if TYPE_CHECKING:
    from .long_running import run as run
    from .long_running import until_interrupted as until_interrupted
else:
    # Import these lazily. They require trio, and we don't want one-shot commands to have to load it.
    __getattr__, __dir__ = lazy_attributes(
        __name__, {"run": ".long_running", "until_interrupted": ".long_running"}
    )
