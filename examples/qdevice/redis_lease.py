"""Vote for the partition that holds a lease in Redis.

Example: python redis_lease.py redis.example/my-cluster

The argument is HOST[:PORT][/KEY], and the default key is "quorum". Each cluster needs its own key. Clusters
that share one look healthy, but block each other's takeover after a crash. To change the key, see "Changing
the store" in docs/operations/lease.md.

Redis only accepts other hosts if `bind` includes an address that they can reach, and if it has a password.
Set `requirepass PASSWORD` on the server, and put that password in the device's environment variable
REDIS_LEASE_PASSWORD. With systemd, use an `EnvironmentFile` that only root can read.

Protects against: split brain, in clusters of any size. One node holds the lease, and the holder's partition
gets the device's vote. If the holder stops renewing the lease, another node takes over. The same approach
works with any store that supports compare-and-set, such as etcd, Consul or a database.

Does not protect against: data loss in Redis. After a failover to a replica, a restart from an old snapshot or
an eviction of the key, Redis may grant the lease to a second node. Run a single server outside the cluster,
without automatic failover, and set `appendonly yes`, `appendfsync always` and `maxmemory-policy noeviction`.
With these settings, a Redis outage is safe: the device stops voting on every node, so each partition is left
with the votes of its own nodes. If you need failover, use a consensus-based store.

If Redis already has data, run `redis-cli config set appendonly yes` first: if you only edit redis.conf and
restart, Redis starts empty. For the steps, see "Preparing Redis" in docs/operations/lease.md.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import AsyncIterator

import trio

from votequorum_ipc.qdevice import Lease

WRITE_SCRIPT = """
local newest = tonumber(redis.call('HGET', KEYS[1], 'number') or 0)
if newest >= tonumber(ARGV[1]) then return 0 end
redis.call('HSET', KEYS[1], 'number', ARGV[1], 'record', ARGV[2])
return 1
"""

DEFAULT_PORT = 6379
DEFAULT_KEY = "quorum"
MAX_LINE_LENGTH = 4096


class RedisStore:
    """A `LeaseStore` that keeps the record in a Redis hash."""

    def __init__(
        self, host: str, port: int = DEFAULT_PORT, key: str = DEFAULT_KEY, *, password: str | None = None
    ) -> None:
        self._host = host
        self._port = port
        self._key = key
        self._password = password

    async def read(self) -> tuple[int, bytes] | None:
        async with self._request("HMGET", self._key, "number", "record") as reply:
            if await reply.read_value(b"*") != b"2":
                raise OSError("unexpected reply from Redis: expected an array of two values")
            number = await reply.read_string()
            record = await reply.read_string()
        if number is None or record is None:
            return None
        return int(number), record

    async def write(self, number: int, record: bytes) -> bool:
        async with self._request("EVAL", WRITE_SCRIPT, "1", self._key, str(number), record.decode()) as reply:
            return await reply.read_value(b":") == b"1"

    @contextlib.asynccontextmanager
    async def _request(self, *command: str) -> AsyncIterator[ReplyReader]:
        """Send a command on a new connection, and yield a reader for its reply."""
        async with await trio.open_tcp_stream(self._host, self._port) as stream:
            reply = ReplyReader(stream)
            if self._password:
                await stream.send_all(encode_command("AUTH", self._password))
                await reply.read_value(b"+")
            await stream.send_all(encode_command(*command))
            yield reply


def encode_command(*arguments: str) -> bytes:
    """Encode a command in RESP, the Redis protocol."""
    encoded = b"*%d\r\n" % len(arguments)
    for argument in arguments:
        data = argument.encode()
        encoded += b"$%d\r\n%s\r\n" % (len(data), data)
    return encoded


class ReplyReader:
    """A minimal RESP parser. It raises `OSError` for anything unexpected."""

    def __init__(self, stream: trio.abc.ReceiveStream) -> None:
        self._stream = stream
        self._buffer = b""

    async def read_value(self, type_prefix: bytes) -> bytes:
        """Read a line that starts with `type_prefix`, and return the rest of it."""
        line = await self._read_line()
        if not line.startswith(type_prefix):
            raise OSError(f"unexpected reply from Redis: {line!r}")
        return line.removeprefix(type_prefix)

    async def read_string(self) -> bytes | None:
        """Read a bulk string that contains no line breaks. Return None for a null value."""
        if await self.read_value(b"$") == b"-1":
            return None
        return await self._read_line()

    async def _read_line(self) -> bytes:
        while b"\r\n" not in self._buffer:
            data = await self._stream.receive_some()
            if not data or len(self._buffer) > MAX_LINE_LENGTH:
                raise OSError(f"truncated or oversized reply from Redis: {self._buffer!r}")
            self._buffer += bytes(data)
        line, _, self._buffer = self._buffer.partition(b"\r\n")
        return line


def redis_lease(server: str) -> Lease:
    """Create a lease that is stored in Redis. The password, if any, comes from REDIS_LEASE_PASSWORD.

    Args:
        server: The address of the Redis server and the cluster's key, as "HOST[:PORT][/KEY]".

    Raises:
        ValueError: `server` is a URL, the port is not a number, or the key is empty.
    """
    if re.match(r"[^/]*://", server):
        raise ValueError("expected HOST[:PORT][/KEY], not a URL")
    if server.endswith("/"):
        raise ValueError("the key must not be empty")
    address, _, key = server.partition("/")
    host, _, port = address.partition(":")
    # Every user can read a command line, but not another user's environment.
    password = os.environ.get("REDIS_LEASE_PASSWORD")
    return Lease(RedisStore(host, int(port or DEFAULT_PORT), key or DEFAULT_KEY, password=password))


if __name__ == "__main__":
    from _program import main  # _program.py is in this script's directory.

    main("lease", redis_lease, "HOST[:PORT][/KEY]", __doc__)
