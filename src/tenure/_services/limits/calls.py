"""The rate-limit methods of `KeyValue` and `AsyncKeyValue`: `limit`, `peek_limit` and `reset_limit`.

The counters are stored in the Raft group. A `Limiter` shares writes between concurrent calls, and repeats refusals
from local memory.
"""

import contextlib
lazy from collections.abc import Callable, Iterator

from tenure._api import tracing
from tenure._api.commands import deadline_after
from tenure._process.server_detection import may_keep_threads
from tenure._services.limits import counters
from tenure._services.limits.limiter import default_wait_s
from tenure._services.limits.refusals import record_if_refused
from tenure._services.limits.sender import NO_ANSWER_ERROR
from tenure._services.limits.windows import check_amounts, make_limit_name
from tenure.config import as_seconds
from tenure.errors import InvalidArgument, OutcomeUnknown, Timeout
lazy from tenure._api.backend import Backend
lazy from tenure._api.commands import Key
lazy from tenure._api.groups import Groups
lazy from tenure._services.limits.limiter import Decision, Limiter
lazy from tenure._services.registry import Services
lazy from tenure.config import Duration


class LimitCalls:
    """The mixin that adds rate limits to `KeyValue`."""

    _groups: Groups
    _services: Callable[[], Services]
    _limiter: Limiter | None = None  # cached here to save a call on each request

    def limit(
        self,
        key: Key,
        limit: int,
        *,
        per: Duration,
        cost: int = 1,
        sliding: bool = False,
        exact: bool | None = None,
        timeout: Duration | None = None,
    ) -> Decision:
        """Count a request against a rate limit that all processes share: `if store.limit("login:42", 5, per=60): ...`.

        By default, a request is allowed only after the group has counted it, so the limit is never exceeded. Requests
        that wait at the same time share a write, and repeated refusals need none.

        Args:
            key: identifies what is being limited. Text or bytes, up to 1000 bytes long.
            limit: the number of requests allowed per window.
            per: the length of a window in seconds. A window begins with its first request.
            cost: how many requests this one counts as.
            sliding: use a sliding window over the last `per` seconds, estimated from two fixed windows.
            exact: if False, each process may allow up to a tenth of the limit (at least one request) before the group
                has counted it. That is much faster, but can exceed the limit. If True, each call makes a write of its
                own, even for a refusal, so it sees a reset at once.
            timeout: seconds to wait if the call has to contact the group. By default, the call gives up once the group
                has been silent for 2 s. With `exact=True`, the default is the store's timeout (normally 10 s).

        Returns:
            A `Decision`, which is true if the request is allowed. A refusal does not raise an exception.

        Raises:
            Timeout: the group did not respond in time. The request may still be counted. With `exact=True`, the error
                can also be `OutcomeUnknown`.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
        if timeout is not None:
            timeout = as_seconds("timeout", timeout)
        limiter = None if exact else self._limiter
        if not exact and (limiter is None or not limiter.here[0]):
            limiter = self._limiter_of(key)
        if limiter is None:
            check_amounts(limit, cost)
            backend, name = self._groups.owner_of_name(key), make_limit_name(key, per, sliding)
            steps = counters.count_on_leader(name, limit, cost)
            with as_timeout(exact):
                counted = counters.run_steps(backend, steps, deadline_without_limiter(backend, exact, timeout))
            return record_if_refused(counted, backend, name, limit)
        decision = limiter.decide_quickly(key, limit, per, cost, sliding, exact)
        if decision is None:
            with tracing.client_span("limit"):
                return limiter.decide(make_limit_name(key, per, sliding), limit, cost, exact, timeout)
        return decision

    def peek_limit(
        self,
        key: Key,
        limit: int,
        *,
        per: Duration,
        cost: int = 1,
        sliding: bool = False,
        timeout: Duration | None = None,
    ) -> Decision:
        """Return the `Decision` that `limit` would make, without counting a request.

        This uses the group's count, which may lack requests that other processes have allowed with `exact=False`.

        Args:
            key: the key that you pass to `limit`.
            limit: the number of requests allowed per window.
            per: the length of a window in seconds, as given to `limit`.
            cost: the cost of the hypothetical request, as for `limit`.
            sliding: whether to check the key's sliding window instead of its fixed window.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Raises:
            Timeout: no answer arrived in time, for example because the group has no leader.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
        check_amounts(limit, cost)
        name, deadline = make_limit_name(key, per, sliding), deadline_after(timeout)
        if (limiter := self._limiter_of(key)) is not None:
            limiter.wait(limiter.send_counts([name], deadline))
        return counters.run_steps(self._groups.owner_of_name(key), counters.peek(name, limit, cost), deadline)

    def reset_limit(self, key: Key, *, per: Duration, timeout: Duration | None = None) -> None:
        """Set the count of a rate limit to 0, for both the fixed and the sliding window.

        Other processes notice the reset within a second.

        Args:
            key: the key that you pass to `limit`.
            per: the length of a window in seconds, as given to `limit`.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Raises:
            Timeout: the write was not accepted in time and had no effect.
            OutcomeUnknown: no answer arrived, so the write may or may not take effect.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
        names, deadline = [make_limit_name(key, per, sliding) for sliding in (False, True)], deadline_after(timeout)
        if (limiter := self._limiter_of(key)) is not None:
            limiter.wait(limiter.send_counts(names, deadline))
        counters.run_steps(self._groups.owner_of_name(key), counters.reset(names), deadline)
        if limiter is not None:
            limiter.forget(names)

    def _limiter_of(self, key: Key) -> Limiter | None:
        """Return this process's `Limiter`, or None if no background thread is available to send the counts.

        Without a limiter, every call contacts the group directly.
        """
        if not may_keep_threads():
            return None
        try:
            self._groups.owner_of_name(key).check_async()
        except InvalidArgument:
            return None
        self._limiter = limiter = self._services().limiter.get()
        return limiter


@contextlib.contextmanager
def as_timeout(exact: bool | None) -> Iterator[None]:
    """Raise `Timeout` for an unanswered count, as a `Limiter` does, unless the caller passed `exact=True`."""
    try:
        yield
    except OutcomeUnknown as error:
        if exact:
            raise
        raise Timeout(f"{NO_ANSWER_ERROR}: {error}") from error


def deadline_without_limiter(backend: Backend, exact: bool | None, timeout_s: float | None) -> float | None:
    return deadline_after(default_wait_s(backend) if timeout_s is None and not exact else timeout_s)


class AsyncLimitCalls:
    """The mixin that adds rate limits to `AsyncKeyValue`."""

    _store: LimitCalls

    async def limit(
        self,
        key: Key,
        limit: int,
        *,
        per: Duration,
        cost: int = 1,
        sliding: bool = False,
        exact: bool | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> Decision:
        """Count a request against a rate limit that all processes share. Suspends only to contact the group.

        See `KeyValue.limit`.
        """
        store = self._store
        if timeout is not None:
            timeout = as_seconds("timeout", timeout)
        limiter = None if exact else store._limiter
        if not exact and (limiter is None or not limiter.here[0]):
            limiter = store._limiter_of(key)
        if limiter is None:
            check_amounts(limit, cost)
            backend, name = store._groups.owner_of_name(key), make_limit_name(key, per, sliding)
            steps = counters.count_on_leader(name, limit, cost)
            deadline = deadline_without_limiter(backend, exact, timeout)
            with as_timeout(exact):
                counted = await counters.run_steps_async(backend, steps, deadline)
            return record_if_refused(counted, backend, name, limit)
        decision = limiter.decide_quickly(key, limit, per, cost, sliding, exact)
        if decision is None:
            with tracing.client_span("limit"):
                return await limiter.decide_async(make_limit_name(key, per, sliding), limit, cost, exact, timeout)
        return decision

    async def peek_limit(
        self,
        key: Key,
        limit: int,
        *,
        per: Duration,
        cost: int = 1,
        sliding: bool = False,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> Decision:
        """Return the `Decision` that `limit` would make, without counting a request. See `KeyValue.peek_limit`."""
        check_amounts(limit, cost)
        store, name, deadline = self._store, make_limit_name(key, per, sliding), deadline_after(timeout)
        if (limiter := store._limiter_of(key)) is not None:
            await limiter.wait_async(limiter.send_counts([name], deadline))
        return await counters.run_steps_async(
            store._groups.owner_of_name(key), counters.peek(name, limit, cost), deadline
        )

    async def reset_limit(self, key: Key, *, per: Duration, timeout: Duration | None = None) -> None:  # noqa: ASYNC109
        """Set the count of a rate limit to 0, for both the fixed and the sliding window. See `KeyValue.reset_limit`."""
        names, deadline = [make_limit_name(key, per, sliding) for sliding in (False, True)], deadline_after(timeout)
        if (limiter := self._store._limiter_of(key)) is not None:
            await limiter.wait_async(limiter.send_counts(names, deadline))
        await counters.run_steps_async(self._store._groups.owner_of_name(key), counters.reset(names), deadline)
        if limiter is not None:
            limiter.forget(names)
