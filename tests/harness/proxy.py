"""A TCP proxy that can block, blackhole, delay, throttle, record or modify traffic.

Protocol-aware subclasses override `read_requests` or `read_replies`. Each connection uses two threads in the test's
process. All settings can be changed at any time.
"""

import contextlib
import itertools
import socket
import threading
from typing import Self
lazy from collections.abc import Callable, Iterator

HOST = "127.0.0.1"


class Direction:
    """Fault settings for one direction of traffic, shared by all connections.

    Attributes:
        delay_s: how long each chunk is kept. Bytes that arrive meanwhile form the next chunk.
        bytes_per_s: the bandwidth of each connection; None: no limit. Far below 1 MiB/s, a full link between members
            seems dead instead of slow. Nothing arrives between two chunks of 64 KiB, and a member closes a connection
            whose receive window stays shut for two seconds.
        change: returns the bytes that are forwarded in place of a chunk.
        recorded: set it to a `bytearray`, and it receives all chunks as they arrived.
        forwarded_bytes: how many bytes have been let through.
    """

    def __init__(self) -> None:
        self.delay_s = 0.0
        self.bytes_per_s: float | None = None
        self.change: Callable[[bytes], bytes] = lambda data: data
        self.recorded: bytearray | None = None
        self.forwarded_bytes = 0
        self._is_cut = False
        self._changed = threading.Condition()

    def cut(self) -> None:
        """Hold back all data, as TCP does during packet loss."""
        self._is_cut = True

    def heal(self) -> None:
        """Resume forwarding, including held data."""
        self._is_cut = False
        self.wake()

    def hurry(self) -> None:
        """Remove the delay and bandwidth limit, even for pending chunks."""
        self.delay_s, self.bytes_per_s = 0.0, None
        self.wake()

    def wake(self) -> None:
        with self._changed:
            self._changed.notify_all()

    def let_through(self, data: bytes, ended: threading.Event) -> bytes:
        """Wait until the chunk is due or its connection has ended, and return what to forward."""
        with self._changed:
            if self.recorded is not None:
                self.recorded += data
            bytes_per_s = self.bytes_per_s
            if wait_s := self.delay_s + (len(data) / bytes_per_s if bytes_per_s else 0):
                self._changed.wait_for(lambda: ended.is_set() or not (self.delay_s or self.bytes_per_s), wait_s)
            self._changed.wait_for(lambda: ended.is_set() or not self._is_cut)
            self.forwarded_bytes += len(data)
        return self.change(data)


class Connection:
    """The client and server sockets of a proxied connection."""

    def __init__(self, client: socket.socket, server: socket.socket, directions: tuple[Direction, Direction]) -> None:
        self.client, self.server = client, server
        self.ended = threading.Event()
        self.is_silent = False  # if set, discard all data and do not propagate EOF
        self._directions = directions

    def hang_up(self) -> None:
        """Shut down both sockets, discarding held data."""
        self.ended.set()
        shut_down(self.client)
        shut_down(self.server)
        for direction in self._directions:
            direction.wake()


class Proxy:
    """A TCP proxy, usable as a context manager.

    Attributes:
        targets: the server ports, used round-robin. A port that refuses connections is skipped.
        requests: the client-to-server direction.
        replies: the server-to-client direction.
        connections: all accepted connections, including closed ones.
    """

    def __init__(
        self,
        *targets: int,
        port: int = 0,
        requests: Direction | None = None,
        replies: Direction | None = None,
        buffer_bytes: int | None = None,
    ) -> None:
        """`buffer_bytes` limits chunks and the kernel's receive buffers, so that a sender notices a slow link soon."""
        self.targets = targets
        self.requests, self.replies = requests or Direction(), replies or Direction()
        self.connections: list[Connection] = []
        self._buffer_bytes = buffer_bytes
        self._turns = itertools.count()
        self._lock = threading.Lock()  # keeps `point` from racing with new connections
        self._threads: list[threading.Thread] = []
        self._listener = self._new_socket()
        self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._listener.bind((HOST, port))
        self._listener.listen(1024)
        self.port: int = self._listener.getsockname()[1]
        self.address = f"{HOST}:{self.port}"
        self._accepting = started(self._accept)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        shut_down(self._listener)
        self._accepting.join()
        self._listener.close()
        self.hang_up()
        for thread in self._threads:
            thread.join()

    def hang_up(self) -> None:
        """Close existing connections. New ones are still forwarded."""
        for connection in self.connections.copy():
            if not connection.ended.is_set():
                connection.hang_up()

    def silence(self) -> None:
        """Discard all data on existing connections, but keep them open until `hang_up`. New ones still work."""
        for connection in self.connections.copy():
            connection.is_silent = True

    def point(self, *targets: int) -> None:
        """Close existing connections and route new ones to `targets`. With no targets, close new ones too."""
        with self._lock:
            self.targets = targets
            self.hang_up()

    def read_requests(self, connection: Connection) -> Iterator[bytes]:
        """Yield the data to send to the server. Returning closes the connection."""
        return self.chunks(connection.client)

    def read_replies(self, connection: Connection) -> Iterator[bytes]:
        """Yield the data to send to the client. Returning closes the connection."""
        return self.chunks(connection.server)

    def chunks(self, source: socket.socket) -> Iterator[bytes]:
        return iter(lambda: source.recv(self._buffer_bytes or 1 << 16), b"")

    def _new_socket(self) -> socket.socket:
        made = socket.socket()
        made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # accepted sockets inherit both options
        if self._buffer_bytes:
            made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, self._buffer_bytes)
        return made

    def _accept(self) -> None:
        while True:
            try:
                client = self._listener.accept()[0]
            except OSError:
                return
            with self._lock:
                if (server := self._dial()) is None:
                    client.close()
                    continue
                connection = Connection(client, server, (self.requests, self.replies))
                self.connections.append(connection)
            self._threads = [thread for thread in self._threads if thread.is_alive()]
            self._threads.append(started(self._carry, connection))

    def _dial(self) -> socket.socket | None:
        targets, first = self.targets, next(self._turns)
        for step in range(len(targets)):
            server = self._new_socket()
            server.settimeout(5)  # a frozen server's backlog may be full
            try:
                server.connect((HOST, targets[(first + step) % len(targets)]))
            except OSError:
                server.close()
            else:
                server.settimeout(None)
                return server
        return None

    def _carry(self, connection: Connection) -> None:
        """Forward both ways. The sockets are closed only when no thread uses them any more."""
        with connection.client, connection.server:
            back = started(forward, self.read_replies(connection), self.replies, connection.client, connection)
            forward(self.read_requests(connection), self.requests, connection.server, connection)
            back.join()


def forward(chunks: Iterator[bytes], direction: Direction, sink: socket.socket, connection: Connection) -> None:
    try:
        with contextlib.suppress(OSError):
            for chunk in chunks:
                data = direction.let_through(chunk, connection.ended)
                if connection.ended.is_set():
                    break
                if not connection.is_silent:
                    sink.sendall(data)
        if connection.is_silent:
            connection.ended.wait()
    finally:
        connection.hang_up()


def shut_down(one: socket.socket) -> None:
    with contextlib.suppress(OSError):
        one.shutdown(socket.SHUT_RDWR)


def started(function: Callable[..., None], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, daemon=True, name="proxy")
    thread.start()
    return thread


def port_of(address: str) -> int:
    return int(address.rpartition(":")[2])
