"""Steps and fields for the cases that the tests write out."""

from votequorum_ipc.strategies.cases import Connect, Send
from votequorum_ipc.wire import votequorum

CONNECT = Connect(0, "votequorum")
GETINFO = Send(0, votequorum.GETINFO.encode(nodeid=0))

INFO = dict.fromkeys(votequorum.GETINFO_RESPONSE.fields, 0) | {"error": 1, "qdevice_name": ""}
"""The fields of a successful response to getinfo."""
