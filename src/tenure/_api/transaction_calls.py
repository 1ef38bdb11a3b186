"""The `transaction` and `run` methods of `KeyValue` and `AsyncKeyValue`."""

lazy from collections.abc import Awaitable, Callable

lazy from tenure._api.transaction_runs import Transactions
lazy from tenure._api.transactions import Transaction
lazy from tenure.config import Duration


class TransactionCalls:
    """Adds the transaction methods to `KeyValue`."""

    transactions: Transactions

    def transaction(self, *, timeout: Duration | None = None) -> Transaction:
        """Return a `Transaction` for use in `with` or `async with`.

        Its writes are committed atomically at the end of the block, unless the block raises. The errors below come
        from the `with` statement, not from this call. To retry after a conflict, use `run`.

        Args:
            timeout: seconds allowed from entering the block until the commit. By default, the store's timeout applies
                to each step separately.

        Raises:
            Conflict: another client changed data that the transaction read. Nothing was written.
            LockNotHeld: a lock that was passed to `Transaction.require` is no longer held. Nothing was written.
            Timeout: the write was not accepted in time and had no effect.
            OutcomeUnknown: no answer arrived, so the write may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
        return self.transactions.begin(timeout)

    def run[T](self, function: Callable[[Transaction], T], *, timeout: Duration | None = None) -> T:
        """Run `function` as a transaction, retry it after conflicts, and return its result.

        The function may be called several times, so it must have no side effects outside the transaction. If it raises
        an exception, nothing is written, and the exception propagates to the caller. After a conflict, other
        transactions that change the keys that it has read wait for the next attempt, for up to two seconds. If it keeps
        conflicting, so do all other writes to those keys.

        Args:
            function: takes the `Transaction`, and reads and writes through it.
            timeout: total seconds for all attempts. By default, attempts are unlimited, and the store's timeout applies
                to each step separately.

        Raises:
            InvalidArgument: `function` is a generator function, or it is a coroutine function and the call is blocking
                or uses `tenure.connect`. Nothing was written.
            LockNotHeld: a lock that was passed to `Transaction.require` is no longer held. Nothing was written.
            Timeout: no attempt was committed in time, because of conflicts or an outage. Nothing was written.
            OutcomeUnknown: the commit got no answer, so the transaction may or may not take effect.
            TenureError: any other failure, such as `StoreFull`, `TooLarge` or `Closed`. All are in `tenure.errors`.
        """
        return self.transactions.run(function, timeout)


class AsyncTransactionCalls:
    """Adds the transaction methods to `AsyncKeyValue`."""

    transactions: Transactions

    def transaction(self, *, timeout: Duration | None = None) -> Transaction:
        """Return a `Transaction` for use in `async with`. Its reads and writes need no `await`.

        Raises `InvalidArgument` with `tenure.connect`, where reads would block the event loop; use `run` instead.
        See `KeyValue.transaction`.
        """
        return self.transactions.begin(timeout)

    async def run[T](
        self,
        function: Callable[[Transaction], T | Awaitable[T]],
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> T:
        """Run `function` as a transaction, retry it after conflicts, and return its result.

        `function` may be a coroutine function. With `tenure.connect`, it must be a plain function, and runs in a
        thread. See `KeyValue.run`.
        """
        return await self.transactions.run_async(function, timeout)
