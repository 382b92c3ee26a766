"""libcpg (cpg.h, and the man pages cpg_*(3))."""

from __future__ import annotations

import ctypes
from typing import Any

from .library import CHandle, Handle, RingId, integers

U32 = ctypes.c_uint32
CS_ERR_TRY_AGAIN = 6  # corotypes.h
_AGREED = 2


class _Name(ctypes.Structure):
    _fields_ = (("length", U32), ("value", ctypes.c_char * 128))


def group_name(name: bytes) -> _Name:
    """A struct cpg_name."""
    return _Name(len(name), name)


class _Address(ctypes.Structure):
    _fields_ = (("nodeid", U32), ("pid", U32), ("reason", U32))


class _Part(ctypes.Structure):
    _fields_ = (("base", ctypes.c_char_p), ("length", ctypes.c_size_t))


_Addresses = ctypes.POINTER(_Address)
_Deliver = ctypes.CFUNCTYPE(
    None, Handle, ctypes.POINTER(_Name), U32, U32, ctypes.POINTER(ctypes.c_char), ctypes.c_size_t
)
_Confchg = ctypes.CFUNCTYPE(
    None, Handle, ctypes.POINTER(_Name), *(each for _ in range(3) for each in (_Addresses, ctypes.c_size_t))
)
_TotemConfchg = ctypes.CFUNCTYPE(None, Handle, RingId, U32, ctypes.POINTER(U32))


class _Model(ctypes.Structure):
    _fields_ = (
        ("model", ctypes.c_int),
        ("deliver", _Deliver),
        ("confchg", _Confchg),
        ("totem_confchg", _TotemConfchg),
        ("flags", ctypes.c_uint),
    )


class CCpg(CHandle):
    """A cpg handle, which asks for the first totem configuration.

    `events`: ("message", group, (nodeid, pid), message), ("confchg", group, members, joined, left), each a
    tuple of (nodeid, pid, reason), and ("totem", (ring's nodeid, seq), members).
    """

    library = "cpg"

    def _open(self) -> int:
        self._model = _Model(
            1, _Deliver(self._on_message), _Confchg(self._on_confchg), _TotemConfchg(self._on_totem), 1
        )
        initialize = self._library.cpg_model_initialize
        return int(initialize(ctypes.byref(self._handle), 1, ctypes.byref(self._model), None))

    def join(self, group: bytes) -> int:
        return self.call("join", ctypes.byref(group_name(group)))

    def leave(self, group: bytes) -> int:
        return self.call("leave", ctypes.byref(group_name(group)))

    def mcast(self, message: bytes) -> int:
        part = _Part(message, len(message))
        return self.call("mcast_joined", ctypes.c_int(_AGREED), ctypes.byref(part), ctypes.c_uint(1))

    def iteration(self, name: str, *args: Any) -> int:
        """Call `cpg_iteration_<name>`, which takes the iteration's handle."""
        return int(getattr(self._library, f"cpg_iteration_{name}")(*args))

    def _on_message(self, handle: int, group: Any, nodeid: int, pid: int, message: Any, size: int) -> None:
        self.events.append(("message", _name(group), (nodeid, pid), ctypes.string_at(message, size)))

    def _on_confchg(self, handle: int, group: Any, *lists: Any) -> None:
        members, left, joined = (
            tuple((address.nodeid, address.pid, address.reason) for address in items[:count])
            for items, count in zip(lists[::2], lists[1::2], strict=True)
        )
        self.events.append(("confchg", _name(group), members, joined, left))

    def _on_totem(self, handle: int, ring: RingId, entries: int, members: Any) -> None:
        self.events.append(("totem", ring.plain(), integers(members, entries)))


def _name(group: Any) -> bytes:
    return ctypes.string_at(ctypes.addressof(group.contents) + _Name.value.offset, group.contents.length)
