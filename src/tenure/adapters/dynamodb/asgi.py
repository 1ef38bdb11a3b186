"""`Application`: DynamoDB's protocol as an ASGI application that you can mount in your own server.

The request signature covers the path, so a client's `endpoint_url` must include the mount point and end with a slash,
as in "http://127.0.0.1:8000/dynamodb/".
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any
lazy from collections.abc import Mapping

from tenure.adapters.dynamodb.front import MAX_BODY_BYTES, Front, Response, body_too_large_response
from tenure.adapters.dynamodb.maintenance import Maintenance
from tenure.adapters.dynamodb.service import Service, as_space
from tenure.adapters.dynamodb.signature import Verifier
lazy from tenure.adapters.space import Space
lazy from tenure.store import Store

__all__ = ["Application"]

type Message = MutableMapping[str, Any]
type Receive = Callable[[], Awaitable[Message]]
type Send = Callable[[Message], Awaitable[None]]


class Application:
    """An ASGI application that serves DynamoDB's protocol from a store.

    If the server sends ASGI lifespan events, expired items are removed automatically. A mounted application usually
    does not receive them, in which case you must run `upkeep()` as a task.
    """

    def __init__(
        self,
        store: Store | Space,
        *,
        keys: Mapping[str, str] | None = None,
        region: str = "us-east-1",
        account: str = "000000000000",
    ) -> None:
        """Create the application.

        Args:
            store: the store that holds the tables. It must run its own member, without `shared=True`.
            keys: maps access key ids to secret keys. If given, requests must be signed with one of them. Otherwise,
                signatures are not verified.
            region: the AWS region to use in ARNs.
            account: the AWS account id to use in ARNs.
        """
        self._space = as_space(store)
        verifier = None if keys is None else Verifier(keys)
        self._front = Front(Service(self._space, region=region, account=account), verifier)

    async def upkeep(self) -> None:
        """Run background maintenance, such as removing expired items and stream records, until cancelled."""
        await Maintenance(self._space).run()

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        """Handle one request, or the server's lifespan events.

        `scope`, `receive` and `send` are the standard ASGI arguments.
        """
        if scope["type"] == "lifespan":
            await self._live(receive, send)
        elif scope["type"] == "http":
            body = await read_body(receive)
            if body is None:
                response = body_too_large_response()
            else:
                path = scope.get("raw_path") or scope["path"].encode()
                answer = self._front.respond(scope["method"], path.decode("latin-1"), dict(scope["headers"]), body)
                response = answer if isinstance(answer, Response) else await answer
            await send_response(response, send)

    async def _live(self, receive: Receive, send: Send) -> None:
        """Run `upkeep` from the server's startup to its shutdown."""
        await receive()
        task = asyncio.create_task(self.upkeep())
        await send({"type": "lifespan.startup.complete"})
        await receive()
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
        await send({"type": "lifespan.shutdown.complete"})


async def read_body(receive: Receive) -> bytes | None:
    """Read the request body. Returns None if it is too large."""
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


async def send_response(response: Response, send: Send) -> None:
    headers = [*response.headers, (b"content-length", str(len(response.body)).encode())]
    await send({"type": "http.response.start", "status": response.status, "headers": headers})
    await send({"type": "http.response.body", "body": response.body})
