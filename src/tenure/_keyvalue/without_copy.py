"""`AsyncWithoutCopy`: the asyncio calls that a process refuses if it has no copy of the store.

The reads of a snapshot or a transaction are not awaited, so over a connection they would block the event loop.
"""

from collections.abc import Awaitable, Coroutine
lazy from collections.abc import Callable

from tenure._api.reads import USE_RUN_ERROR
from tenure._keyvalue import AsyncKeyValue
from tenure.errors import InvalidArgument
lazy from tenure._api.snapshots import Snapshot
lazy from tenure._api.transactions import Transaction
lazy from tenure.config import Duration

ASYNC_FUNCTION_ERROR = "function: must be defined without `async`, because over a connection it runs in a thread"


class AsyncWithoutCopy(AsyncKeyValue):
    """Refuses `snapshot` and `transaction`. A subclass's `run` must pass its function through `refusing_async`."""

    async def _take_snapshot(self, timeout: Duration | None, max_age: Duration | None) -> Snapshot:  # noqa: ASYNC109
        raise InvalidArgument(USE_RUN_ERROR, field="snapshot")

    def transaction(self, *, timeout: Duration | None = None) -> Transaction:
        """Raise `InvalidArgument`, since reads over a connection would block the event loop. Use `run` instead.

        Args:
            timeout: ignored.
        """
        raise InvalidArgument(USE_RUN_ERROR, field="transaction")


def refusing_async[T](function: Callable[[Transaction], T | Awaitable[T]]) -> Callable[[Transaction], T]:
    """Wrap a transaction's function, so that it raises `InvalidArgument` instead of returning an awaitable."""

    def attempt(transaction: Transaction) -> T:
        result = function(transaction)
        if isinstance(result, Awaitable):
            if isinstance(result, Coroutine):
                result.close()
            raise InvalidArgument(ASYNC_FUNCTION_ERROR, field="function")
        return result

    vars(attempt)["__wrapped__"] = function  # so that a warning names the user's function
    return attempt
