"""`Waits`: lets one coroutine serve both APIs. The reads over several groups are written that way.

The coroutine gets its waiting steps from a `Waits`. Those of `BLOCKING` never suspend, so `run_blocking` needs no loop.
"""

from typing import Any, NamedTuple
lazy from collections.abc import Awaitable, Callable, Coroutine

from tenure._api import reads, tracing
from tenure._api.turns import Turns
lazy from tenure._api.views import PinnedState
lazy from tenure._store.views.reading import View


class Waits(NamedTuple):
    """The steps that may wait: `tracing.fence`, `tracing.query`, `reads.newest_state` and `Turns.take`."""

    fence: Callable[..., Awaitable[View | None]]
    query: Callable[..., Awaitable[Any]]
    newest_state: Callable[..., Awaitable[PinnedState]]
    take: Callable[[Turns, float | None], Awaitable[None]]


def without_suspending[T](function: Callable[..., T]) -> Callable[..., Awaitable[T]]:
    async def call(*arguments: object) -> T:
        return function(*arguments)

    return call


BLOCKING = Waits(
    without_suspending(tracing.fence),
    without_suspending(tracing.query),
    without_suspending(reads.newest_state),
    without_suspending(Turns.take),
)
ASYNCIO = Waits(tracing.fence_async, tracing.query_async, reads.newest_state_async, Turns.take_async)


def run_blocking[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that waits only through `BLOCKING`, and return its result."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise SystemError("internal error: a blocking call was suspended")
