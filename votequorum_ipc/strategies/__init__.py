"""Hypothesis strategies for libqb's protocol, derived from the definitions in `votequorum_ipc.wire`.

Most tests only need a few names:

- `valid`: valid messages, as in `valid(messages=["getinfo response"])`. Each is a `Frame` with a `layout`
  and `fields`, and `bytes(frame)` encodes it.
- `almost_valid`: messages with one mutation.
- `frames`: a mix of both, and arbitrary bytes.
- `fields_of`: a dict of fields for one layout, with your own strategies for some of them.

The strategies are defined in these modules:

- `values`: values for individual fields.
- `messages`: valid messages, messages with one mutation, and arbitrary bytes.
- `attacks` and `handshakes`: the behavior of a hostile client and of a hostile server.
- `episodes`: the long attacks of a client that leaves the transport intact.
- `calls`: sequences of library calls.
- `rings` and `bursts`: ring buffer operations, and large batches of corrupted rings and messages.
- `clusters`: cluster configurations and faults.

Generated values are frozen dataclasses. A counterexample prints as a Python expression that recreates it, so
you can paste it into a test. The `cases` module exports every name that such an expression can use.

This package requires hypothesis, which the `fuzz` extra installs.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from .._util.extras import missing_package

try:
    from .attacks import attacks
    from .bursts import FrameBurst, RingBurst, frame_bursts, ring_bursts
    from .calls import Call, call_sequences, calls
    from .clusters import Happening, cluster_configs, happenings
    from .handshakes import ServerScript, handshake_responses, server_scripts
    from .messages import AlmostValid, Frame, almost_valid, arbitrary, frames, valid
    from .mutations import Lie
    from .rings import (
        ControlLie,
        Fill,
        Publish,
        Put,
        Read,
        RingLie,
        RingScript,
        RingStep,
        Write,
        control_lies,
        damaged_ring_scripts,
        ring_cuts,
        ring_lies,
        ring_scripts,
    )
    from .settings import fuzz_settings
    from .steps import Step
    from .values import fields_of, register_strategy, texts, values_of
except ModuleNotFoundError as error:
    if error.name != "hypothesis":
        raise

    # Defer the ImportError, because `steps` and `fuzzing.attack` work without hypothesis.
    if not TYPE_CHECKING:

        def __getattr__(name: str) -> object:
            if name not in __all__:
                raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
            raise ImportError(missing_package(__name__, "hypothesis", extra="fuzz"))


__all__ = [
    "AlmostValid",
    "Call",
    "ControlLie",
    "Fill",
    "Frame",
    "FrameBurst",
    "Happening",
    "Lie",
    "Publish",
    "Put",
    "Read",
    "RingBurst",
    "RingLie",
    "RingScript",
    "RingStep",
    "ServerScript",
    "Step",
    "Write",
    "almost_valid",
    "arbitrary",
    "attacks",
    "call_sequences",
    "calls",
    "cluster_configs",
    "control_lies",
    "damaged_ring_scripts",
    "fields_of",
    "frame_bursts",
    "frames",
    "fuzz_settings",
    "handshake_responses",
    "happenings",
    "register_strategy",
    "ring_bursts",
    "ring_cuts",
    "ring_lies",
    "ring_scripts",
    "server_scripts",
    "texts",
    "valid",
    "values_of",
]
