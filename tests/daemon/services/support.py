"""Requests that our clients never send, but C clients can."""

from votequorum_ipc.daemon.services.base import response_to
from votequorum_ipc.errors import CsErrorCode
from votequorum_ipc.wire import reply_error


async def call(handle, layout, **fields):
    """Return the decoded response, or the error code if the call fails."""
    response = await handle.connection.request(layout.encode(**fields), response_size=1024)
    error = CsErrorCode(reply_error(response))
    if error is not CsErrorCode.OK:
        return error
    return response_to(handle.connection.service, layout).decode(response)
