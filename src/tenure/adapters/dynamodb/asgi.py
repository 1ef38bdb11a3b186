"""`Application`: DynamoDB's protocol as an ASGI application, to be mounted in somebody else's server.

The path that it is mounted under is part of what clients sign, so give them the whole of it as `endpoint_url`, with a
slash at its end: "http://127.0.0.1:8000/dynamodb/".
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, MutableMapping
from typing import TYPE_CHECKING, Any, TypeAlias

from tenure.adapters.dynamodb.front import MAX_BODY_BYTES, Front, Response, too_large
from tenure.adapters.dynamodb.service import Service, space_of
from tenure.adapters.dynamodb.signature import Verifier
from tenure.adapters.dynamodb.upkeep import Upkeep

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tenure.coordinator.adapter_store import Space
    from tenure.coordinator.store import Store

__all__ = ["Application"]

Message: TypeAlias = MutableMapping[str, Any]
Receive: TypeAlias = Callable[[], Awaitable[Message]]
Send: TypeAlias = Callable[[Message], Awaitable[None]]


class Application:
    """The protocol over a store.

    A server that speaks ASGI's lifespan protocol also has expired items removed; one that mounts the application
    inside another usually does not, and runs `upkeep()` as a task of its own.
    """

    def __init__(
        self,
        store: Store | Space,
        *,
        keys: Mapping[str, str] | None = None,
        region: str = "us-east-1",
        account: str = "000000000000",
    ) -> None:
        """See `serve` for what the arguments mean."""
        self._space = space_of(store)
        self._front = Front(Service(self._space, region=region, account=account), Verifier(keys) if keys else None)

    async def upkeep(self) -> None:
        """Remove what has expired, until cancelled."""
        await Upkeep(self._space).run()

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        """Answer one request, or accompany the server's life."""
        if scope["type"] == "lifespan":
            await self._live(receive, send)
        elif scope["type"] == "http":
            body = await read(receive)
            if body is None:
                response = too_large()
            else:
                path = scope.get("raw_path") or scope["path"].encode()
                answer = self._front.respond(scope["method"], path.decode("latin-1"), dict(scope["headers"]), body)
                response = answer if isinstance(answer, Response) else await answer
            await write(response, send)

    async def _live(self, receive: Receive, send: Send) -> None:
        """Do the upkeep while the server runs."""
        await receive()
        chores = asyncio.create_task(self.upkeep())
        await send({"type": "lifespan.startup.complete"})
        await receive()
        chores.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await chores
        await send({"type": "lifespan.shutdown.complete"})


async def read(receive: Receive) -> bytes | None:
    """The body of a request; None if it is too large."""
    parts: list[bytes] = []
    size = 0
    while True:
        message = await receive()
        part = message.get("body", b"")
        size += len(part)
        if size > MAX_BODY_BYTES:
            return None
        parts.append(part)
        if not message.get("more_body"):
            return b"".join(parts)


async def write(response: Response, send: Send) -> None:
    """Send a response."""
    headers = [*response.headers, (b"content-length", str(len(response.body)).encode())]
    await send({"type": "http.response.start", "status": response.status, "headers": headers})
    await send({"type": "http.response.body", "body": response.body})
