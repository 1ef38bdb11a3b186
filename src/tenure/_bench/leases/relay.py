"""`Relay`: a network on loopback that delays bytes or keeps them back. It needs no privileges.

Each chunk leaves one delay after its own arrival, so chunks overlap as on a real link. One thread moves all bytes.
"""

from __future__ import annotations

import contextlib
import select
import socket
import threading
import time
from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

__all__ = ["HOST", "Relay", "without_nagle"]

HOST = "127.0.0.1"
POLL_S = 0.01  # how soon the thread notices a call of `cut` or `close`
CHUNK_BYTES = 1 << 16


def without_nagle(connection: socket.socket) -> socket.socket:
    """Make a connection send small messages at once."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


@dataclass(slots=True)
class Direction:
    """One direction of a connection."""

    route: int
    target: socket.socket
    chunks: deque[tuple[float, bytes]] = field(default_factory=deque)  # with when each is due; an empty one is the end
    is_open: bool = True


class Relay:
    """Listens on one port for each *route*, and forwards its connections to that route's target."""

    def __init__(self, targets: Sequence[int]) -> None:
        """`targets` are ports. A route's number is its position there."""
        self._targets = targets
        self._listeners = [socket.create_server((HOST, 0)) for _ in targets]
        self._directions: dict[socket.socket, Direction] = {}  # by the socket that they read
        self._delay_s = 0.0
        self._cut: frozenset[int] = frozenset()
        self._is_closed = False
        self._thread = threading.Thread(target=self._run, name="relay", daemon=True)
        self._thread.start()

    def ports(self) -> list[int]:
        """The port of each route."""
        return [listener.getsockname()[1] for listener in self._listeners]

    def set_delay(self, delay_s: float) -> None:
        """Delay the bytes that arrive from now on, in each direction."""
        self._delay_s = delay_s

    def cut(self, routes: Iterable[int]) -> None:
        """Keep back all bytes of these routes, as a network that loses packets does. All other routes deliver."""
        self._cut = frozenset(routes)

    def close(self) -> None:
        """End the thread, and close all sockets."""
        self._is_closed = True
        self._thread.join()
        for one in (*self._listeners, *self._directions):
            one.close()

    def _run(self) -> None:
        while not self._is_closed:
            wait_s = self._deliver()
            sources = [source for source, direction in self._directions.items() if direction.is_open]
            # `select` takes microseconds, where `poll` and `epoll` would round up to a millisecond.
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
        except OSError:  # that member has not started yet, and its peer dials again
            client.close()
            return
        self._directions[client] = Direction(route, without_nagle(server))
        self._directions[server] = Direction(route, without_nagle(client))

    def _receive(self, source: socket.socket) -> None:
        direction, chunk = self._directions[source], b""
        with contextlib.suppress(OSError):
            chunk = source.recv(CHUNK_BYTES)
        direction.is_open = bool(chunk)
        direction.chunks.append((time.monotonic() + self._delay_s, chunk))

    def _deliver(self) -> float:
        """Send the chunks that are due. Returns the seconds until the next one is."""
        next_due = time.monotonic() + POLL_S
        for source, direction in list(self._directions.items()):
            chunks = direction.chunks
            while chunks and direction.route not in self._cut:
                if chunks[0][0] > time.monotonic():
                    next_due = min(next_due, chunks[0][0])
                    break
                if chunk := chunks.popleft()[1]:
                    with contextlib.suppress(OSError):  # reading that socket shows its end
                        direction.target.sendall(chunk)
                else:
                    for one in (source, direction.target):
                        self._directions.pop(one).chunks.clear()
                        one.close()
        return max(0.0, next_due - time.monotonic())
