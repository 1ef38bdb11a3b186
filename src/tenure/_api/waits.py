"""`Waits`: lets one coroutine serve both APIs. Reads and commits over groups are written that way.

The coroutine gets its waiting steps from a `Waits`. Those of `BLOCKING` never suspend, so `run_blocking` needs no loop.
"""

import asyncio
import time
from typing import Any, NamedTuple
lazy from collections.abc import Awaitable, Callable, Coroutine

from tenure._api import own_writes, reads, tracing
from tenure._api.turns import Turns
from tenure._process.background import background
lazy from tenure._api.backend import Backend
lazy from tenure._api.views import PinnedState
lazy from tenure._store.views.reading import View


class Waits(NamedTuple):
    """The steps that may wait. `BLOCKING` shows which function each stands for."""

    fence: Callable[..., Awaitable[View | None]]
    query: Callable[..., Awaitable[Any]]
    newest_state: Callable[..., Awaitable[PinnedState]]
    take: Callable[[Turns, float | None], Awaitable[None]]
    in_background: Callable[..., Awaitable[Any]]
    wait_until_visible: Callable[..., Awaitable[None]]
    send: Callable[[Backend, bytes, float | None], Awaitable[bytes]]
    sleep: Callable[[float], Awaitable[None]]


def without_suspending[T](function: Callable[..., T]) -> Callable[..., Awaitable[T]]:
    async def call(*arguments: object) -> T:
        return function(*arguments)

    return call


BLOCKING = Waits(
    without_suspending(tracing.fence),
    without_suspending(tracing.query),
    without_suspending(reads.newest_state),
    without_suspending(Turns.take),
    without_suspending(lambda *arguments: background().run(*arguments)),
    without_suspending(own_writes.wait_until_visible),
    without_suspending(lambda backend, *arguments: backend.send(*arguments)),
    without_suspending(lambda seconds: time.sleep(seconds)),  # noqa: PLW0108 - gevent may patch it later
)
ASYNCIO = Waits(
    tracing.fence_async,
    tracing.query_async,
    reads.newest_state_async,
    Turns.take_async,
    lambda *arguments: background().run_async(*arguments),
    own_writes.wait_until_visible_async,
    lambda backend, *arguments: backend.send_async(*arguments),
    asyncio.sleep,
)


def run_blocking[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that waits only through `BLOCKING`, and return its result."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise SystemError("internal error: a blocking call was suspended")
