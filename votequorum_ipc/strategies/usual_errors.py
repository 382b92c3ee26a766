"""The errors that corosync sends in normal operation, and that programs therefore treat specially.

protocol_specs/ says when each of them occurs.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from ..errors import CsErrorCode
from ..wire import Layout, cfg, cmap, cpg, quorum, votequorum

_DEVICE_ERRORS: Final = [CsErrorCode.NOT_EXIST, CsErrorCode.INVALID_PARAM]

USUAL_ERRORS: Final[Mapping[Layout, list[CsErrorCode]]] = {
    votequorum.SETEXPECTED: [CsErrorCode.INVALID_PARAM, CsErrorCode.NO_RESOURCES],
    votequorum.SETVOTES: [CsErrorCode.NAME_NOT_FOUND, CsErrorCode.INVALID_PARAM, CsErrorCode.NO_RESOURCES],
    votequorum.TRACKSTART: [CsErrorCode.EXIST],
    votequorum.TRACKSTOP: [CsErrorCode.NOT_EXIST],
    votequorum.QDEVICE_REGISTER: [CsErrorCode.EXIST, CsErrorCode.ACCESS, CsErrorCode.TRY_AGAIN],
    votequorum.QDEVICE_UNREGISTER: _DEVICE_ERRORS,
    votequorum.QDEVICE_UPDATE: _DEVICE_ERRORS,
    votequorum.QDEVICE_POLL: [*_DEVICE_ERRORS, CsErrorCode.MESSAGE_ERROR, CsErrorCode.ACCESS],
    votequorum.QDEVICE_MASTER_WINS: [*_DEVICE_ERRORS, CsErrorCode.ACCESS],
    votequorum.QDEVICE_SET_EXTRA_INFO: [*_DEVICE_ERRORS, CsErrorCode.ACCESS],
    votequorum.STATUS_RESPONSE: [
        CsErrorCode.NOT_EXIST,
        CsErrorCode.INVALID_PARAM,
        CsErrorCode.EXIST,
        CsErrorCode.MESSAGE_ERROR,
        CsErrorCode.ACCESS,
        CsErrorCode.NAME_NOT_FOUND,
        CsErrorCode.TRY_AGAIN,
    ],
    votequorum.GETINFO_RESPONSE: [CsErrorCode.NOT_EXIST],
    votequorum.QDEVICE_GET_EXTRA_INFO_RESPONSE: [CsErrorCode.NOT_EXIST, CsErrorCode.ACCESS],
    quorum.TRACKSTART_RESPONSE: [CsErrorCode.EXIST],
    quorum.MODEL_GETTYPE_RESPONSE: [CsErrorCode.INVALID_PARAM],
    cmap.SET_RESPONSE: [CsErrorCode.ACCESS, CsErrorCode.INVALID_PARAM, CsErrorCode.NAME_TOO_LONG],
    cmap.DELETE_RESPONSE: [CsErrorCode.NOT_EXIST, CsErrorCode.ACCESS],
    cmap.GET_RESPONSE: [CsErrorCode.NOT_EXIST, CsErrorCode.INVALID_PARAM],
    cmap.ADJUST_INT_RESPONSE: [CsErrorCode.NOT_EXIST, CsErrorCode.ACCESS, CsErrorCode.INVALID_PARAM],
    cmap.ITER_NEXT_RESPONSE: [CsErrorCode.NO_SECTIONS, CsErrorCode.BAD_HANDLE],
    cmap.ITER_FINALIZE_RESPONSE: [CsErrorCode.BAD_HANDLE],
    cmap.TRACK_ADD_RESPONSE: [CsErrorCode.INVALID_PARAM],
    cmap.TRACK_DELETE_RESPONSE: [CsErrorCode.BAD_HANDLE],
    cmap.SET_CURRENT_MAP_RESPONSE: [CsErrorCode.BUSY, CsErrorCode.NOT_EXIST],
    cfg.NODESTATUSGET_RESPONSE: [CsErrorCode.FAILED_OPERATION, CsErrorCode.NOT_SUPPORTED],
    cfg.RINGREENABLE_RESPONSE: [CsErrorCode.NOT_SUPPORTED],
    cfg.KILLNODE_RESPONSE: [CsErrorCode.NOT_EXIST],
    cfg.TRYSHUTDOWN_RESPONSE: [CsErrorCode.BUSY, CsErrorCode.EXIST],
    cfg.REPLYTOSHUTDOWN_RESPONSE: [CsErrorCode.ACCESS],
    cfg.GET_NODE_ADDRS_RESPONSE: [CsErrorCode.NOT_EXIST],
    cfg.RELOAD_CONFIG_RESPONSE: [CsErrorCode.INVALID_PARAM],
    cpg.JOIN_RESPONSE: [CsErrorCode.EXIST, CsErrorCode.TRY_AGAIN, CsErrorCode.BUSY],
    cpg.LEAVE_RESPONSE: [CsErrorCode.NOT_EXIST, CsErrorCode.BUSY],
    cpg.ITERATION_NEXT_RESPONSE: [CsErrorCode.NO_SECTIONS, CsErrorCode.LIBRARY],
    cpg.ITERATION_FINALIZE_RESPONSE: [CsErrorCode.LIBRARY],
    cpg.PARTIAL_MCAST_RESPONSE: [CsErrorCode.TRY_AGAIN, CsErrorCode.INTERRUPT, CsErrorCode.NOT_EXIST],
}
"""The errors of each response. The requests that share votequorum's status response also have their own."""
