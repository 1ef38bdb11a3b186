"""`RedisClients`: the demo's Redis load, which sends commands to each member in turn and checks the replies.

The client increments a counter and reads it back, on the leader and on followers. The counter never decreases, so a
value lower than an earlier reply is a stale read. An unresponsive member is skipped for a while. A single thread keeps
one connection per member and sends one command at a time.
"""

import contextlib
import socket
import threading
import time
lazy from collections.abc import Sequence

from tenure._wire.resp import encode_command
from tenure.admin.latency import Latencies
from tenure.engine._network.addresses import split

__all__ = ["RedisClients", "RedisConnection", "RedisError"]

REPLY_TIMEOUT_S = 0.5
BACKOFF_S = 0.5
KEY = b"demo:redis"
GETS_PER_WRITE = 4


class RedisError(Exception):
    """An error reply."""


class RedisConnection:
    """A minimal blocking Redis client."""

    def __init__(self, address: str, answer_s: float = REPLY_TIMEOUT_S) -> None:
        self._socket = socket.create_connection(split("address", address), answer_s)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._replies = self._socket.makefile("rb")

    def call(self, *words: bytes) -> bytes | int | None:
        """Send a command and wait for its reply, which must not be an array.

        Raises:
            RedisError: the reply is an error.
            OSError: the reply timed out, or the connection failed.
        """
        self.send(words)
        return self.receive()

    def send(self, *commands: tuple[bytes, ...]) -> None:
        """Send several commands in one write. Call `receive` to get their replies in order."""
        self._socket.sendall(b"".join(map(encode_command, commands)))

    def receive(self) -> bytes | int | None:
        """Read the next reply. Raises the same errors as `call`."""
        line = self._replies.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the member closed the connection")
        kind, rest = line[:1], line[1:-2]
        match kind:
            case b"-":
                raise RedisError(rest.decode(errors="replace"))
            case b":":
                return int(rest)
            case b"+":
                return rest
            case b"$" if rest != b"-1":
                body = self._replies.read(int(rest) + 2)
                if len(body) != int(rest) + 2:
                    raise ConnectionError("the member closed the connection")
                return body[:-2]
        return None

    def close(self) -> None:
        """Close the connection."""
        self._replies.close()
        self._socket.close()


class RedisClients:
    """Generates Redis load in the background until closed."""

    def __init__(self, addresses: Sequence[str], rate: float) -> None:
        """Start sending about `rate` commands per second to the members at `addresses`."""
        self._addresses = list(addresses)
        self._pause_s = 1 / rate
        self._connections: dict[str, RedisConnection] = {}
        self._avoid_until = dict.fromkeys(self._addresses, 0.0)
        self._latencies = Latencies("redis_get", "redis_incr")
        self._highest_seen = 0
        self.counts = {"gets": 0, "incrs": 0, "errors": 0, "unanswered": 0, "stale": 0}
        self.last_error = ""
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="demo-redis", daemon=True)
        self._thread.start()

    def latencies(self) -> dict[str, dict[str, int]]:
        """Return the latencies as measured by the client."""
        return self._latencies.summary()

    def close(self) -> None:
        """Stop the load and close the connections."""
        self._stop.set()
        self._thread.join(4 * REPLY_TIMEOUT_S)

    def _run(self) -> None:
        turn = 0
        while not self._stop.wait(self._pause_s):
            turn += 1
            address = self._addresses[turn % len(self._addresses)]
            if time.monotonic() >= self._avoid_until[address]:
                self._ask(address, write=turn % (GETS_PER_WRITE + 1) == 0)
        for address in list(self._connections):
            self._disconnect(address)

    def _ask(self, address: str, *, write: bool) -> None:
        try:
            connection = self._connections.get(address)
            if connection is None:
                connection = self._connections[address] = RedisConnection(address)
            begin = time.perf_counter_ns()
            answer = connection.call(b"INCR", KEY) if write else connection.call(b"GET", KEY)
            duration_ns = time.perf_counter_ns() - begin
        except RedisError as error:
            self.counts["errors"] += 1
            self.last_error = str(error)
            self._avoid(address)
            return
        except OSError:
            self.counts["unanswered"] += 1
            self._disconnect(address)
            self._avoid(address)
            return
        self._latencies["redis_incr" if write else "redis_get"].record(duration_ns)
        self.counts["incrs" if write else "gets"] += 1
        value = int(answer or 0)
        if value < self._highest_seen or (write and value == self._highest_seen):
            self.counts["stale"] += 1
        self._highest_seen = max(self._highest_seen, value)

    def _avoid(self, address: str) -> None:
        self._avoid_until[address] = time.monotonic() + BACKOFF_S

    def _disconnect(self, address: str) -> None:
        connection = self._connections.pop(address, None)
        if connection is not None:
            with contextlib.suppress(OSError):
                connection.close()
