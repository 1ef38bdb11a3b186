"""`transaction` and `run`: the part of `KeyValue` and `AsyncKeyValue` for transactions."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from tenure._api.transactions import Transaction, Transactions
    from tenure.config import Duration

__all__ = ["AsyncTransactionCalls", "TransactionCalls"]

T = TypeVar("T")


class TransactionCalls:
    """Provides the calls for transactions to `KeyValue`."""

    transactions: Transactions

    def transaction(self, *, timeout: Duration | None = None) -> Transaction:
        """Return a `Transaction`, for `with` or `async with`.

        Its writes take effect together at the end of the block, unless the block raises. The errors below come from the
        block. To retry after a conflict, use `run`.

        Args:
            timeout: seconds from entering the block until the commit; None: the store's default for each step.

        Raises:
            Conflict: another client has changed something that was read, and nothing was written.
            Timeout: the write was not accepted in time, and has no effect.
            OutcomeUnknown: no answer came, so the write may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
        return self.transactions.begin(timeout)

    def run(self, function: Callable[[Transaction], T], *, timeout: Duration | None = None) -> T:
        """Run `function` as a transaction, retry it after conflicts, and return its result.

        The function may be called several times, so it must have no effects except its result and its writes. If it
        raises an exception, nothing is written, and the exception reaches the caller.

        Args:
            function: takes the `Transaction`, and reads and writes through it.
            timeout: seconds for all attempts; None: any number of attempts, with the store's default for each step.

        Raises:
            InvalidArgument: `function` is a coroutine function, and the call is blocking or uses `tenure.connect`.
                Nothing was written.
            Timeout: no attempt was committed in time, because of conflicts or an outage. Nothing was written.
            OutcomeUnknown: no answer to the commit came, so the transaction may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
        return self.transactions.run(function, timeout)


class AsyncTransactionCalls:
    """Provides the calls for transactions to `AsyncKeyValue`."""

    transactions: Transactions

    def transaction(self, *, timeout: Duration | None = None) -> Transaction:
        """Return a `Transaction`, for `async with`. Its reads and writes need no `await`.

        With `tenure.connect` it raises `InvalidArgument`, since its reads would block the event loop. Use `run` there.
        See `KeyValue.transaction`.
        """
        return self.transactions.begin(timeout)

    async def run(
        self,
        function: Callable[[Transaction], T | Awaitable[T]],
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> T:
        """Run `function` as a transaction, retry it after conflicts, and return its result.

        `function` may be a coroutine function, except with `tenure.connect`, where it runs in a thread. See
        `KeyValue.run`.
        """
        return await self.transactions.run_async(function, timeout)
