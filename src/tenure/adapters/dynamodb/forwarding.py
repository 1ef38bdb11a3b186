"""Forwards HTTP requests to other groups over pooled connections. Must be used from a single event loop.

A request is sent at most once. Retrying is left to the SDK, whose retries keep the request id so that the owning group
can deduplicate them.
"""

import asyncio
import contextlib
from typing import Protocol, cast
lazy import ssl
lazy from collections.abc import Callable, Mapping, Sequence

import httptools

from tenure._core.reserve import must_refuse
from tenure.adapters.dynamodb.errors import ApiError
from tenure.adapters.dynamodb.service import RETRY_AFTER_MS, Reply, error_reply
from tenure.errors import CredentialsError

__all__ = ["Forwarder", "MemberLocator", "unavailable_reply"]

DIAL_TIMEOUT_S = 2.0
SWEEP_INTERVAL_S = 0.25
IDLE_TIMEOUT_S = 60.0  # shorter than a member's own idle timeout
MAX_IDLE_CONNECTIONS = 64  # idle connections per member
MAX_REPLY_BYTES = 64 * 1024 * 1024


class MemberLocator(Protocol):
    """Tracks which members of each group can receive requests.

    Attributes:
        is_replaced: whether `tenure recover` has replaced this member's cluster.
    """

    is_replaced: bool

    def candidates(self, group: int) -> list[int]:
        """Return the members that can receive a request for this group, in order of preference."""

    def is_left(self, group: int, id: int) -> bool:
        """Whether the member is unresponsive and its traffic has been redirected to another member."""


def unavailable_reply(message: str) -> Reply:
    """Build the reply for a request that was not executed and is safe to retry."""
    return error_reply(ApiError("ServiceUnavailable", message, status=503, retry_after_ms=RETRY_AFTER_MS))


class Upstream(asyncio.Protocol):
    """A connection to one member, with at most one request in flight.

    Attributes:
        answer: the future for the pending reply. Resolves to None if the connection closes first.
        since: the event loop time of the last request or reply.
    """

    transport: asyncio.Transport

    def __init__(self, group: int, member_id: int) -> None:
        self.group, self.member_id = group, member_id
        self.answer: asyncio.Future[Reply | None] | None = None
        self._loop = asyncio.get_running_loop()
        self.since = self._loop.time()
        self._parser = httptools.HttpResponseParser(self)
        self._parts: list[bytes] = []
        self._received_bytes = 0
        self._retry_after_ms: int | None = None

    def ask(self, request: bytes) -> asyncio.Future[Reply | None]:
        """Send a request."""
        self.answer, self.since = self._loop.create_future(), self._loop.time()
        self._received_bytes, self._retry_after_ms = 0, None
        self.transport.write(request)
        return self.answer

    def _end(self, reply: Reply | None) -> None:
        answer, self.answer, self.since = self.answer, None, self._loop.time()
        self._parts.clear()
        if answer is not None and not answer.done():
            answer.set_result(reply)

    # Event loop and parser callbacks.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Store the transport."""
        self.transport = cast("asyncio.Transport", transport)

    def connection_lost(self, exc: Exception | None) -> None:
        """Resolve any pending request to None, since its outcome is unknown."""
        self._end(None)

    def data_received(self, data: bytes) -> None:
        """Parse received bytes. Aborts the connection on anything other than the expected reply."""
        self._received_bytes += len(data)
        if self.answer is not None and self._received_bytes <= MAX_REPLY_BYTES:
            with contextlib.suppress(httptools.HttpParserError, httptools.HttpParserUpgrade):
                self._parser.feed_data(data)
                return
        self.transport.abort()

    def on_header(self, name: bytes, value: bytes) -> None:
        """Save the retry delay header. Other headers are dropped, since this member generates its own."""
        if name == b"x-amz-retry-after":
            self._retry_after_ms = int(value)

    def on_body(self, part: bytes) -> None:
        """Buffer a chunk of the body."""
        self._parts.append(part)

    def on_message_complete(self) -> None:
        """Deliver the reply to the waiting request."""
        if not self._parser.should_keep_alive():
            self.transport.close()
        self._end(Reply(self._parser.get_status_code(), b"".join(self._parts), self._retry_after_ms))


class Forwarder:
    """A pool of connections to other groups. Each client uses at most one at a time, which bounds the pool's size."""

    def __init__(
        self,
        endpoints: Sequence[Mapping[int, tuple[str, int]]],
        locator: MemberLocator,
        trust: Callable[[], ssl.SSLContext | None],
        timeout_s: float,
    ) -> None:
        """`endpoints` lists each group's DynamoDB addresses by member id. `trust` returns the current TLS context."""
        self._endpoints, self._locator, self._current_tls_context, self._timeout_s = (
            endpoints,
            locator,
            trust,
            timeout_s,
        )
        self._idle: dict[int, list[Upstream]] = {id: [] for group in endpoints for id in group}
        self._busy: set[Upstream] = set()

    @property
    def is_replaced(self) -> bool:
        """See `MemberLocator`."""
        return self._locator.is_replaced

    async def ask(self, group: int, request: bytes) -> Reply:
        """Send a request to a group and return the reply. Tries members in order until one accepts a connection."""
        last_error = "its addresses belong to another group or store, or to a replaced cluster"
        for id in self._locator.candidates(group):
            if id not in self._endpoints[group]:
                continue
            try:
                upstream = self._take_idle_connection(id) or await self._dial(group, id)
            except (OSError, CredentialsError) as error:
                last_error = f"member {id}: {str(error) or 'no response'}"
                continue
            self._busy.add(upstream)
            try:
                reply = await upstream.ask(request)
            except asyncio.CancelledError:
                upstream.transport.abort()
                raise
            finally:
                self._busy.discard(upstream)
            if reply is None:
                message = f"Member {id} of group {group} did not answer, so the request may or may not take effect"
                return error_reply(ApiError("InternalServerError", message, status=500, retry_after_ms=RETRY_AFTER_MS))
            if len(self._idle[id]) < MAX_IDLE_CONNECTIONS:
                self._idle[id].append(upstream)
            else:
                upstream.transport.close()
            return reply
        return unavailable_reply(f"Group {group} cannot be reached ({last_error}): see `tenure status`")

    def _take_idle_connection(self, id: int) -> Upstream | None:
        idle = self._idle[id]
        while idle:
            if not (upstream := idle.pop()).transport.is_closing():
                return upstream
        return None

    async def _dial(self, group: int, id: int) -> Upstream:
        async with asyncio.timeout(DIAL_TIMEOUT_S):
            _, upstream = await asyncio.get_running_loop().create_connection(
                lambda: Upstream(group, id), *self._endpoints[group][id], ssl=self._current_tls_context()
            )
        if upstream.transport.is_closing():
            raise OSError("the connection was closed immediately")
        if must_refuse(upstream.transport.get_extra_info("socket").fileno(), vital=False):
            upstream.transport.abort()
            raise OSError("this member is running out of file descriptors")
        return upstream

    async def watch(self) -> None:
        """Abort connections that have timed out or whose member is unresponsive. Runs until cancelled."""
        while True:
            await asyncio.sleep(SWEEP_INTERVAL_S)
            now = asyncio.get_running_loop().time()
            for upstream in self._connections():
                timeout_s = IDLE_TIMEOUT_S if upstream.answer is None else self._timeout_s
                if now - upstream.since > timeout_s or self._locator.is_left(upstream.group, upstream.member_id):
                    upstream.transport.abort()

    def close(self) -> None:
        """Abort all connections."""
        for upstream in self._connections():
            upstream.transport.abort()

    def _connections(self) -> list[Upstream]:
        upstreams = (*self._busy, *(upstream for idle in self._idle.values() for upstream in idle))
        return [
            upstream for upstream in upstreams if upstream.answer is not None or not upstream.transport.is_closing()
        ]
