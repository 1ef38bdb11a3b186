"""`Forwarder`: sends an HTTP request to a member of another group, over connections that it keeps. One event loop.

A request is sent at most once. Only the SDK may repeat it: its retry has the same id, which the owner recognises.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Protocol, cast

import httptools

from tenure._core.reserve import must_refuse
from tenure.adapters.dynamodb.errors import ApiError
from tenure.adapters.dynamodb.service import RETRY_AFTER_MS, Reply, refusal
from tenure.errors import CredentialsError

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Mapping, Sequence

__all__ = ["Forwarder", "Whereabouts", "unavailable"]

DIAL_S = 2.0
SWEEP_S = 0.25
IDLE_S = 60.0  # less than a member waits before it closes an idle connection
MAX_IDLE = 64  # connections to one member
MAX_REPLY_BYTES = 64 * 1024 * 1024


class Whereabouts(Protocol):
    """What is known about the members of all groups.

    Attributes:
        is_replaced: whether `tenure recover` has replaced this member's cluster.
    """

    is_replaced: bool

    def candidates(self, group: int) -> list[int]:
        """Return the members that may get a request for this group, the best first."""

    def is_left(self, group: int, id: int) -> bool:
        """Whether this member has fallen silent, and clients are sent to another."""


def unavailable(message: str) -> Reply:
    """The reply to a request that was not executed, and that the SDK may repeat."""
    return refusal(ApiError("ServiceUnavailable", message, status=503, retry_after_ms=RETRY_AFTER_MS))


class Upstream(asyncio.Protocol):
    """A connection to one member, with at most one request under way.

    Attributes:
        answer: of that request. Its result is None if the connection has ended first.
        since: when the request was sent, or the last one was answered, by the loop's clock.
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

    # Callbacks of the event loop and of the parser.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """The connection is ready."""
        self.transport = cast("asyncio.Transport", transport)

    def connection_lost(self, exc: Exception | None) -> None:
        """A request under way has an unknown outcome."""
        self._end(None)

    def data_received(self, data: bytes) -> None:
        """Parse received bytes. Anything but the expected answer ends the connection."""
        self._received_bytes += len(data)
        if self.answer is not None and self._received_bytes <= MAX_REPLY_BYTES:
            with contextlib.suppress(httptools.HttpParserError, httptools.HttpParserUpgrade):
                self._parser.feed_data(data)
                return
        self.transport.abort()

    def on_header(self, name: bytes, value: bytes) -> None:
        """A header. This member writes all others anew."""
        if name == b"x-amz-retry-after":
            self._retry_after_ms = int(value)

    def on_body(self, part: bytes) -> None:
        """A part of the body."""
        self._parts.append(part)

    def on_message_complete(self) -> None:
        """The answer is complete."""
        if not self._parser.should_keep_alive():
            self.transport.close()
        self._end(Reply(self._parser.get_status_code(), b"".join(self._parts), self._retry_after_ms))


class Forwarder:
    """Each client's connection has one request under way, so the clients' number limits that of these connections."""

    def __init__(
        self,
        endpoints: Sequence[Mapping[int, tuple[str, int]]],
        whereabouts: Whereabouts,
        trust: Callable[[], ssl.SSLContext | None],
        timeout_s: float,
    ) -> None:
        """`endpoints` has the DynamoDB addresses of each group, by member. `trust` returns the present TLS context."""
        self._endpoints, self._whereabouts, self._trust, self._timeout_s = endpoints, whereabouts, trust, timeout_s
        self._idle: dict[int, list[Upstream]] = {id: [] for group in endpoints for id in group}
        self._busy: set[Upstream] = set()

    @property
    def is_replaced(self) -> bool:
        """See `Whereabouts`."""
        return self._whereabouts.is_replaced

    async def ask(self, group: int, request: bytes) -> Reply:
        """Send a request to the best member of a group that accepts a connection, and return the reply."""
        last_error = "its addresses belong to another group or store, or to a replaced cluster"
        for id in self._whereabouts.candidates(group):
            if id not in self._endpoints[group]:
                continue
            try:
                upstream = self._reused(id) or await self._dial(group, id)
            except (OSError, CredentialsError) as error:
                last_error = f"member {id}: {str(error) or 'it does not answer'}"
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
                message = f"Member {id} of group {group} has not answered, so the request may or may not take effect"
                return refusal(ApiError("InternalServerError", message, status=500, retry_after_ms=RETRY_AFTER_MS))
            if len(self._idle[id]) < MAX_IDLE:
                self._idle[id].append(upstream)
            else:
                upstream.transport.close()
            return reply
        return unavailable(f"Group {group} cannot be reached ({last_error}): see `tenure status`")

    def _reused(self, id: int) -> Upstream | None:
        idle = self._idle[id]
        while idle:
            if not (upstream := idle.pop()).transport.is_closing():
                return upstream
        return None

    async def _dial(self, group: int, id: int) -> Upstream:
        async with asyncio.timeout(DIAL_S):
            _, upstream = await asyncio.get_running_loop().create_connection(
                lambda: Upstream(group, id), *self._endpoints[group][id], ssl=self._trust()
            )
        if upstream.transport.is_closing():
            raise OSError("it has closed the connection")
        if must_refuse(upstream.transport.get_extra_info("socket").fileno(), vital=False):
            upstream.transport.abort()
            raise OSError("this member needs its last file descriptors itself")
        return upstream

    async def watch(self) -> None:
        """End the connections that have waited too long, or whose member has fallen silent. Runs until cancelled."""
        while True:
            await asyncio.sleep(SWEEP_S)
            now = asyncio.get_running_loop().time()
            for one in self._connections():
                limit_s = IDLE_S if one.answer is None else self._timeout_s
                if now - one.since > limit_s or self._whereabouts.is_left(one.group, one.member_id):
                    one.transport.abort()

    def close(self) -> None:
        """End all connections."""
        for one in self._connections():
            one.transport.abort()

    def _connections(self) -> list[Upstream]:
        every = (*self._busy, *(one for idle in self._idle.values() for one in idle))
        return [one for one in every if one.answer is not None or not one.transport.is_closing()]
