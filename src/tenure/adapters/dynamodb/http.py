"""An asyncio protocol that serves HTTP/1.1.

Requests on a connection are answered in order. To limit buffering, the server stops reading once a complete request is
queued behind the current one, and stops writing while the client is not reading.
"""

import asyncio
import time
from collections import deque
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus
from typing import NamedTuple, cast
lazy from collections.abc import Awaitable

import httptools

from tenure.adapters.dynamodb.front import (
    MAX_BODY_BYTES,
    Response,
    body_too_large_response,
    head_too_large_response,
    overloaded_response,
)
lazy from tenure.adapters.dynamodb.front import Front

__all__ = ["Clients", "Connection"]

MAX_HEAD_BYTES = 64 * 1024
MAX_HELD_BYTES = 256 * 1024 * 1024  # limit on the combined body size of all pending requests
MAX_PIPELINED = 16  # maximum pipelined requests queued per connection
LINGER_S = 2.0
IDLE_TIMEOUT_S = 120.0  # a connection is closed after this long without a complete request

REASON_PHRASES = {status.value: status.phrase.encode() for status in HTTPStatus}
CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
BAD_REQUEST = Response(400, [], b"")


class Request(NamedTuple):
    """A completely received request."""

    method: str
    path: str
    headers: dict[bytes, bytes]
    body: bytes
    keep: bool


class Clients:
    """Tracks a server's connections and the total size of their buffered request bodies."""

    def __init__(self) -> None:
        self.connections: set[Connection] = set()
        self.held_bytes = 0

    async def watch(self) -> None:
        """Close connections that have sent no complete request for too long. Runs until cancelled."""
        while True:
            await asyncio.sleep(IDLE_TIMEOUT_S / 10)
            too_long_ago = asyncio.get_running_loop().time() - IDLE_TIMEOUT_S
            for connection in list(self.connections):
                if connection.answering is None and connection.idle_since < too_long_ago:
                    connection.close()


class Connection(asyncio.Protocol):
    """Serves one client connection."""

    def __init__(self, front: Front, clients: Clients) -> None:
        """Create the connection handler, which is registered in `clients` while the connection is open."""
        self.front = front
        self.clients = clients
        self.loop = asyncio.get_running_loop()
        self.transport: asyncio.Transport | None = None
        self.parser = httptools.HttpRequestParser(self)
        self.waiting: deque[Request] = deque()
        self.answering: asyncio.Task[None] | None = None
        self.writable = asyncio.Event()
        self.writable.set()
        self.idle_since = self.loop.time()
        self.closing = False
        self.reading = False
        self.begin()

    def begin(self) -> None:
        """Reset the parsing state for the next request."""
        self.url = b""
        self.headers: dict[bytes, bytes] = {}
        self.head_bytes = 0
        self.unreported_bytes = 0  # bytes received since the parser's last header or body callback
        self.body = bytearray()

    def forget(self) -> None:
        """Discard all buffered requests except the one in progress."""
        self.clients.held_bytes -= len(self.body) + sum(len(request.body) for request in self.waiting)
        self.waiting.clear()
        self.begin()

    # Event loop callbacks.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register a new client."""
        self.transport = cast("asyncio.Transport", transport)
        self.clients.connections.add(self)

    def connection_lost(self, exc: Exception | None) -> None:
        """Unregister the client. A request in progress is still executed."""
        self.closing = True
        self.clients.connections.discard(self)
        self.forget()
        self.writable.set()
        self.transport = None

    def pause_writing(self) -> None:
        """Stop sending responses until the client reads the earlier ones."""
        self.writable.clear()

    def resume_writing(self) -> None:
        """Resume sending responses."""
        self.writable.set()

    def data_received(self, data: bytes) -> None:
        """Parse received bytes."""
        if self.closing:
            return
        if not self.reading and self.answering is None and self.try_fast_path(data):
            return
        self.unreported_bytes += len(data)
        try:
            self.parser.feed_data(data)
        except httptools.HttpParserError:
            if not self.closing:
                self.refuse(BAD_REQUEST)
        if self.unreported_bytes > MAX_HEAD_BYTES and not self.closing:  # the parser buffers headers without a limit
            self.refuse(head_too_large_response(MAX_HEAD_BYTES))

    def try_fast_path(self, data: bytes) -> bool:
        """Try the GetItem fast path if no earlier request is pending. Returns whether a response was sent."""
        if self.transport is None or not self.writable.is_set():
            return False
        answer = self.front.point_reads.answer(data)
        if answer is None:
            return False
        self.idle_since = self.loop.time()
        self.transport.write(answer)
        return True

    # Parser callbacks.

    def on_message_begin(self) -> None:
        """Note that a request is being received."""
        self.reading = True

    def on_url(self, url: bytes) -> None:
        """Buffer a chunk of the URL."""
        self.url += url
        self.count_header_bytes(len(url))

    def on_header(self, name: bytes, value: bytes) -> None:
        """Store a header or trailer."""
        self.headers[name.lower()] = value
        self.unreported_bytes = 0
        self.count_header_bytes(len(name) + len(value))

    def count_header_bytes(self, size: int) -> None:
        """Count URL, header and trailer bytes. Past the limit, reject the request and stop the parser."""
        self.head_bytes += size
        if self.head_bytes > MAX_HEAD_BYTES:
            if not self.closing:
                self.refuse(head_too_large_response(MAX_HEAD_BYTES))
            raise ValueError("the request's URL and headers are too large")

    def on_headers_complete(self) -> None:
        """Handle the end of the headers. Rejects the request early if its Content-Length is too large."""
        length = self.headers.get(b"content-length", b"")
        if length.isdigit() and int(length[:20]) > MAX_BODY_BYTES:
            self.refuse(body_too_large_response())
        elif self.headers.get(b"expect", b"").lower() == b"100-continue" and self.transport is not None:
            self.transport.write(CONTINUE)

    def on_body(self, part: bytes) -> None:
        """Buffer a chunk of the body, enforcing the size limits."""
        if self.closing:
            return
        self.unreported_bytes = 0
        self.clients.held_bytes += len(part)
        self.body += part
        if len(self.body) > MAX_BODY_BYTES:
            self.refuse(body_too_large_response())
        elif self.clients.held_bytes > MAX_HELD_BYTES:
            self.refuse(overloaded_response())

    def on_message_complete(self) -> None:
        """Queue the completed request, and answer it if no other is in progress."""
        self.reading = False
        if self.closing:
            return
        request = Request(
            self.parser.get_method().decode("latin-1"),
            self.url.decode("latin-1"),
            self.headers,
            bytes(self.body),
            self.parser.should_keep_alive(),
        )
        self.begin()
        self.waiting.append(request)
        if self.answering is None:
            self.answer()
        elif self.transport is not None:
            self.transport.pause_reading()
            if len(self.waiting) > MAX_PIPELINED:
                raise ValueError("too many pipelined requests")

    # Sending responses.

    def answer(self) -> bool:
        """Answer queued requests in order until one has to wait. Returns whether all were answered."""
        while self.waiting and self.answering is None:
            request = self.waiting.popleft()
            response = self.front.respond(request.method, request.path, request.headers, request.body)
            if isinstance(response, Response) and self.writable.is_set():
                self.send(request, response)
            else:
                self.answering = self.loop.create_task(self.answer_later(request, response))
        return self.answering is None

    async def answer_later(self, request: Request, response: Response | Awaitable[Response]) -> None:
        """Send a response once it is ready and the socket is writable, then continue with the next request."""
        try:
            if not isinstance(response, Response):
                response = await response
            await self.writable.wait()
        finally:
            self.answering = None
        self.send(request, response)
        if self.answer() and self.transport is not None:
            self.transport.resume_reading()

    def send(self, request: Request, response: Response) -> None:
        """Write a response."""
        self.clients.held_bytes -= len(request.body)
        self.idle_since = self.loop.time()
        if self.transport is None:
            return
        keep = request.keep and not self.closing
        self.transport.write(encode_response(response, keep=keep))
        if not keep:
            self.forget()
            self.close()

    def refuse(self, response: Response) -> None:
        """Send an error without waiting for the rest of the request, and close the connection."""
        self.send_and_close(encode_response(response, keep=False))

    def send_and_close(self, data: bytes) -> None:
        """Send a final response. Closes after a delay, so that a client still uploading can read the response."""
        self.closing = True
        self.forget()
        if self.transport is not None:
            self.transport.write(data)
            if self.transport.can_write_eof():
                self.transport.write_eof()
            self.loop.call_later(LINGER_S, self.transport.close)

    def close(self) -> None:
        """Close the connection after flushing its output."""
        self.closing = True
        if self.transport is not None:
            self.transport.close()

    def finish(self) -> None:
        """Close the connection after the current request is answered."""
        self.closing = True
        if self.answering is None:
            self.close()


@lru_cache(1)
def format_http_date(second: int) -> bytes:
    """Format an HTTP Date header. SDKs use it to correct their clocks when a signature is rejected as expired."""
    return formatdate(second, usegmt=True).encode()


def encode_response(response: Response, *, keep: bool) -> bytes:
    """Serialise a response."""
    head = [b"HTTP/1.1 %d %s" % (response.status, REASON_PHRASES.get(response.status, b"Unknown"))]
    head.append(b"date: " + format_http_date(int(time.time())))
    head += [b"%s: %s" % field for field in response.headers]
    head.append(b"content-length: %d" % len(response.body))
    if not keep:
        head.append(b"connection: close")
    return b"\r\n".join((*head, b"", response.body))
