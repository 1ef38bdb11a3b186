"""A PostgreSQL proxy that drops or delays selected statements.

To avoid sharing the GIL with clients, run it as `python -m tests.harness.postgresql_proxy PORT TARGET DELAY_S`.
"""

import select
import socket
import sys
import threading
from typing import Literal
lazy from collections.abc import Callable, Iterator

from tests.harness.postgresql_server import url_of
from tests.harness.proxy import Connection, Proxy, shut_down

Fault = Literal["lose", "unheard", "deaf"] | float
SYNC = b"S\0\0\0\4"
LARGE_BYTES = 4096  # a larger chunk may be an incomplete message
GAP_MS = 2  # how long to wait for the rest of a message
EXECUTED_S = 0.5  # how long to wait for a delayed statement's reply before disconnecting


def whole_pipelines(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Join the chunks of each pipeline, from its first Parse message to its Sync."""
    held = bytearray()
    for chunk in chunks:
        held += chunk
        if not held.startswith(b"P") or held.endswith(SYNC):
            yield bytes(held)
            held.clear()


class PostgresqlProxy(Proxy):
    """A proxy for one server at a time. Use `point` to simulate a DNS failover.

    Attributes:
        fault: called with each Query message, or each pipeline. Returns None or the fault to inject:
            "lose": disconnect and drop the query; "unheard": disconnect, but deliver the query;
            a number: disconnect, and deliver the query that many seconds later;
            "deaf": deliver the query, but stop reading replies.
    """

    def __init__(self, target: int, delay_s: float = 0.0, port: int = 0) -> None:
        self.fault: Callable[[bytes], Fault | None] = lambda query: None
        self._deaf: set[Connection] = set()
        super().__init__(target, port=port, buffer_bytes=1 << 16)
        self.requests.delay_s = self.replies.delay_s = delay_s
        self.url = url_of(self.port)

    def once(self, fault: Fault, word: bytes = b"exchange_1") -> threading.Event:
        """Inject a fault into the next statement containing `word`. Returns an event that signals it."""
        happened = threading.Event()
        self.fault = lambda query: fault if word in query and not happened.is_set() and not happened.set() else None
        return happened

    def chunks(self, source: socket.socket) -> Iterator[bytes]:
        """Coalesce the parts of a large message, since delaying each part would limit the bandwidth."""
        readable = select.poll()
        readable.register(source, select.POLLIN)
        for chunk in super().chunks(source):
            parts = [chunk]
            while self.replies.delay_s and len(chunk) > LARGE_BYTES and parts[-1] and readable.poll(GAP_MS):
                parts.append(source.recv(1 << 20))
            yield b"".join(parts)

    def read_requests(self, connection: Connection) -> Iterator[bytes]:
        for chunk in whole_pipelines(self.chunks(connection.client)):
            fault = self.fault(chunk) if chunk.startswith((b"Q", b"P")) else None
            if fault is None:
                yield chunk
                continue
            if fault == "deaf":
                self._deaf.add(connection)
                yield chunk
                connection.ended.wait()
            elif fault != "lose":
                shut_down(connection.client)
                connection.ended.wait(0 if fault == "unheard" else fault)
                yield chunk
                connection.ended.wait(EXECUTED_S)
            return

    def read_replies(self, connection: Connection) -> Iterator[bytes]:
        for chunk in self.chunks(connection.server):
            if connection in self._deaf:
                connection.ended.wait()
            yield chunk


if __name__ == "__main__":
    with PostgresqlProxy(int(sys.argv[2]), float(sys.argv[3]), int(sys.argv[1])):
        print("ready", flush=True)
        sys.stdin.read()
