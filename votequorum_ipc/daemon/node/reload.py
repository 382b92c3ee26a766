"""Reload the configuration, and publish the progress and the outcome in cmap, as exec/cfg.c does."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final

from ...cluster import ClusterConfig
from ...errors import CsErrorCode
from ...types import ValueType
from ..engine import Engine
from .keys import Key
from .local import LocalNode

_RELOAD_IN_PROGRESS: Final = ("config.totemconfig_reload_in_progress", "config.reload_in_progress")
_RELOAD_COUNT: Final = "runtime.services.cfg.3.rx"
_RELOAD_STATUS: Final = "config.reload_status"
_RELOAD_ERROR: Final = "config.reload_error_message"


def reload_nodes(
    engine: Engine, nodes: Collection[LocalNode], read_config: Callable[[], ClusterConfig]
) -> None:
    """Apply the result of `read_config`. Raises `ValueError` or `OSError` if the reload fails."""
    for local in nodes:
        count = local.icmap.number(_RELOAD_COUNT, ValueType.UINT64) or 0
        local.icmap.put(_RELOAD_COUNT, Key.of(ValueType.UINT64, count + 1))
    for key in _RELOAD_IN_PROGRESS:
        _publish(nodes, key, Key.of(ValueType.UINT8, 1))
    status = CsErrorCode.OK
    try:
        engine.apply(engine.model.reload, read_config())
    except (ValueError, OSError) as error:
        status = CsErrorCode.INVALID_PARAM
        reason = " ".join(str(error).split()).replace("\0", "")
        _publish(nodes, _RELOAD_ERROR, Key.of(ValueType.STRING, reason))
        raise
    else:
        _publish(nodes, _RELOAD_ERROR, None)
        for local in nodes:
            local.icmap.reload()
    finally:
        _publish(nodes, _RELOAD_STATUS, Key.of(ValueType.INT32, status))
        for key in _RELOAD_IN_PROGRESS:
            _publish(nodes, key, Key.of(ValueType.UINT8, 0))


def _publish(nodes: Collection[LocalNode], name: str, key: Key | None) -> None:
    for local in list(nodes):
        local.icmap.put(name, key)
