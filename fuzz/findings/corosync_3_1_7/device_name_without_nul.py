"""A client registers a quorum device with an unterminated 255-byte name, and the daemon fails an assertion.

Effect: SIGABRT.
Requires: an authorized user and one request, with either transport. corosync.conf doesn't have to define a
quorum device, but it must not enable any option that rules one out: two_node, last_man_standing,
auto_tie_breaker or allow_downscale.
Log: votequorum.c: votequorum_exec_send_qdevice_reg: Assertion
`strlen(qdevice_name_req) < sizeof(req_exec_quorum_qdevice_reg.qdevice_name)' failed.

`UPDATE_STEPS` rename a registered device to such a name, which fails a similar assertion in
votequorum_exec_send_qdevice_reconfigure. The update can overtake the registration; if so, repeat the steps.
"""

from __future__ import annotations

from fuzz.reproduce import reproduce
from votequorum_ipc.strategies.steps import Connect, Send
from votequorum_ipc.wire import votequorum

TRANSPORTS = ("shm", "socket")
OUTCOME = "dies"
SIGNS = "qdevice_(reg|reconfigure): Assertion"

_VALID = votequorum.QDEVICE_REGISTER.encode(name="x" * 254)
_REGISTER = _VALID[:-2] + b"xx"

STEPS = (
    Connect(0, "votequorum"),
    Send(0, _REGISTER),
)

_VALID_UPDATE = votequorum.QDEVICE_UPDATE.encode(oldname="device", newname="x" * 254)

UPDATE_STEPS = (
    Connect(0, "votequorum"),
    Send(0, votequorum.QDEVICE_REGISTER.encode(name="device")),
    Send(0, _VALID_UPDATE.replace(b"x\0", b"xx")),
)

if __name__ == "__main__":
    reproduce(STEPS, __doc__)
