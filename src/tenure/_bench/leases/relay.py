"""A TCP relay on loopback that delays or holds back traffic. It needs no privileges.

Each chunk is delayed from the moment it arrives, so several can be in flight at once, as on a real link. A single
thread forwards all traffic.
"""

import contextlib
import select
import socket
import threading
import time
from collections import deque
from dataclasses import dataclass, field
lazy from collections.abc import Iterable, Sequence

HOST = "127.0.0.1"
POLL_INTERVAL_S = 0.01  # how soon the thread notices a call to `cut` or `close`
CHUNK_BYTES = 1 << 16


def disable_nagle(connection: socket.socket) -> socket.socket:
    """Make a connection send small messages immediately."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


@dataclass(slots=True)
class Direction:
    """One direction of a connection."""

    route: int
    target: socket.socket
    chunks: deque[tuple[float, bytes]] = field(default_factory=deque)  # (due time, data); empty data marks EOF
    is_open: bool = True


class Relay:
    """Forwards connections. Each *route* pairs a listening port with a target port."""

    def __init__(self, targets: Sequence[int]) -> None:
        """Start a route for each port in `targets`. Routes are numbered in that order."""
        self._targets = targets
        self._listeners = [socket.create_server((HOST, 0)) for _ in targets]
        self._directions: dict[socket.socket, Direction] = {}  # keyed by source socket
        self._delay_s = 0.0
        self._cut_routes: frozenset[int] = frozenset()
        self._is_closed = False
        self._thread = threading.Thread(target=self._run, name="relay", daemon=True)
        self._thread.start()

    def ports(self) -> list[int]:
        """Return each route's listening port."""
        return [listener.getsockname()[1] for listener in self._listeners]

    def set_delay(self, delay_s: float) -> None:
        """Delay the bytes that arrive from now on, in each direction."""
        self._delay_s = delay_s

    def cut(self, routes: Iterable[int]) -> None:
        """Hold back all traffic on these routes, as if packets were lost, and resume all other routes."""
        self._cut_routes = frozenset(routes)

    def close(self) -> None:
        """Stop the thread, and close all sockets."""
        self._is_closed = True
        self._thread.join()
        for sock in (*self._listeners, *self._directions):
            sock.close()

    def _run(self) -> None:
        while not self._is_closed:
            wait_s = self._deliver()
            sources = [source for source, direction in self._directions.items() if direction.is_open]
            # Use `select` for its microsecond timeouts. `poll` and `epoll` would round up to a millisecond.
            for ready in select.select([*self._listeners, *sources], (), (), wait_s)[0]:
                if ready in self._directions:
                    self._receive(ready)
                else:
                    self._accept(ready)

    def _accept(self, listener: socket.socket) -> None:
        route = self._listeners.index(listener)
        client, _ = listener.accept()
        try:
            server = socket.create_connection((HOST, self._targets[route]))
        except OSError:  # the target has not started yet; the client will retry
            client.close()
            return
        self._directions[client] = Direction(route, disable_nagle(server))
        self._directions[server] = Direction(route, disable_nagle(client))

    def _receive(self, source: socket.socket) -> None:
        direction, chunk = self._directions[source], b""
        with contextlib.suppress(OSError):
            chunk = source.recv(CHUNK_BYTES)
        direction.is_open = bool(chunk)
        direction.chunks.append((time.monotonic() + self._delay_s, chunk))

    def _deliver(self) -> float:
        """Send the chunks that are due, and return the seconds to wait before the next call."""
        next_due = time.monotonic() + POLL_INTERVAL_S
        for source, direction in list(self._directions.items()):
            chunks = direction.chunks
            while chunks and direction.route not in self._cut_routes:
                if chunks[0][0] > time.monotonic():
                    next_due = min(next_due, chunks[0][0])
                    break
                if chunk := chunks.popleft()[1]:
                    with contextlib.suppress(OSError):  # the next read from that socket detects the disconnect
                        direction.target.sendall(chunk)
                else:
                    for sock in (source, direction.target):
                        self._directions.pop(sock).chunks.clear()
                        sock.close()
        return max(0.0, next_due - time.monotonic())
