"""Vote for the partition that holds a lease in Redis.

Example: python redis_lease.py redis.example

Protects against: split brain, in clusters of any size. One node holds the lease, and the holder's partition
gets the device's vote. If the holder stops renewing the lease, another node takes over. The same approach
works with any store that supports compare-and-set, such as etcd, Consul or a database.

Does not protect against: data loss in Redis. After a failover to a replica or a restart from an old snapshot,
Redis may grant the lease to a second node. Run a single server outside the cluster, without automatic
failover, and set both `appendonly yes` and `appendfsync always`. With these settings, a Redis outage is safe:
the device stops voting on every node, so each partition is left with the votes of its own nodes. If you need
failover, use a consensus-based store.
"""

from __future__ import annotations

import trio

from votequorum_ipc.qdevice import Lease

WRITE_SCRIPT = """
local newest = tonumber(redis.call('HGET', KEYS[1], 'number') or 0)
if newest >= tonumber(ARGV[1]) then return 0 end
redis.call('HSET', KEYS[1], 'number', ARGV[1], 'record', ARGV[2])
return 1
"""

DEFAULT_PORT = 6379
MAX_LINE_LENGTH = 4096


class RedisStore:
    """A `LeaseStore` that keeps the record in a Redis hash."""

    def __init__(self, host: str, port: int = DEFAULT_PORT, key: str = "quorum") -> None:
        self._host = host
        self._port = port
        self._key = key

    async def read(self) -> tuple[int, bytes] | None:
        async with await trio.open_tcp_stream(self._host, self._port) as stream:
            await stream.send_all(encode_command("HMGET", self._key, "number", "record"))
            reply = ReplyReader(stream)
            if await reply.read_value(b"*") != b"2":
                raise OSError("unexpected reply from Redis: expected an array of two values")
            number = await reply.read_string()
            record = await reply.read_string()
        if number is None or record is None:
            return None
        return int(number), record

    async def write(self, number: int, record: bytes) -> bool:
        command = encode_command("EVAL", WRITE_SCRIPT, "1", self._key, str(number), record.decode())
        async with await trio.open_tcp_stream(self._host, self._port) as stream:
            await stream.send_all(command)
            return await ReplyReader(stream).read_value(b":") == b"1"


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
    """Create a lease that is stored in Redis.

    Args:
        server: The address of the Redis server, as "HOST" or "HOST:PORT".

    Raises:
        ValueError: The port is not a number.
    """
    host, _, port = server.partition(":")
    return Lease(RedisStore(host, int(port or DEFAULT_PORT)))


if __name__ == "__main__":
    from _program import main  # _program.py is in this script's directory.

    main("lease", redis_lease, "HOST[:PORT]", __doc__)
