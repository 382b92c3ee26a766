"""Vote while a web service returns 200.

Example: python http_endpoint.py https://witness.example/alive

Protects against: a node staying active after it loses access to a service that it needs. You can also revoke
a partition's vote remotely, by making the service return a status other than 200. A redirect only counts if
it leads to the same page, as one from http to https does. That page may be on another host if the redirect
keeps the path and the query, so choose a path that no login or maintenance server has.

Does not protect against: a split in which the service returns 200 to both partitions. In a two-node cluster,
BOTH NODES THEN STAY QUORATE. The service can prevent this by returning 200 to only one partition. To help it
choose, the query string says which node is asking, and which nodes are in the same partition.
"""

from __future__ import annotations

import urllib.error
import urllib.parse
import urllib.request
from functools import partial

import trio

from votequorum_ipc.qdevice import View

TIMEOUT = 3.0
"""The timeout for each socket operation, in seconds."""


class Endpoint:
    """A vote callback that queries a URL. At most one request is in flight at a time."""

    def __init__(self, url: str) -> None:
        self._url = urllib.parse.urlsplit(url)
        if self._url.scheme not in ("http", "https"):
            raise ValueError(f"URL must start with http:// or https://, got {url!r}")
        self._limiter = trio.CapacityLimiter(1)

    async def __call__(self, view: View) -> bool:
        query = urllib.parse.urlencode({"node": view.node_id, "members": ",".join(map(str, view.members))})
        if self._url.query:
            query = f"{self._url.query}&{query}"
        request = partial(_returns_200, self._url._replace(query=query).geturl())
        return await trio.to_thread.run_sync(request, abandon_on_cancel=True, limiter=self._limiter)


def _returns_200(url: str) -> bool:
    try:
        with urllib.request.urlopen(url, timeout=TIMEOUT) as response:
            # urlopen follows redirects, and a login page would return 200 to every partition.
            if not _is_same_page(url, response.url):
                raise OSError(f"redirected to another page: {response.url.partition('?')[0]}")
            return bool(response.status == 200)
    except urllib.error.HTTPError as error:
        error.close()
        return False


def _is_same_page(requested_url: str, final_url: str) -> bool:
    """Return whether two URLs have the same path and parameter names. The host may differ."""
    requested = urllib.parse.urlsplit(requested_url)
    final = urllib.parse.urlsplit(final_url)
    if final.path.rstrip("/") != requested.path.rstrip("/"):
        return False
    if not final.query:
        # Some servers drop the query when they redirect to https.
        return final.hostname == requested.hostname and final.scheme != requested.scheme
    parse_query = partial(urllib.parse.parse_qs, keep_blank_values=True)
    return parse_query(final.query).keys() == parse_query(requested.query).keys()


if __name__ == "__main__":
    from _program import main  # _program.py is in this script's directory.

    main("witness", Endpoint, "URL", __doc__)
