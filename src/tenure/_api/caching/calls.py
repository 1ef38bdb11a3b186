"""Defines the method `cached`, which `KeyValue` and `AsyncKeyValue` inherit."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

from tenure._api.caching.computation import CLAIM_TTL_S, Policy
from tenure._api.commands import NO_TTL, duration_ms
from tenure._api.databases import DATABASES
from tenure.config import as_seconds, refuse, timeout_seconds

if TYPE_CHECKING:
    from tenure._api.caching.functions import Decorator
    from tenure.config import Duration

__all__ = ["CacheCalls"]

MAX_TTL_MS = 1 << 50  # a transaction takes no TTL above 2**52


def checked_ms(field: str, given: Duration) -> int:
    return MAX_TTL_MS if as_seconds(field, given) * 1000 > MAX_TTL_MS else duration_ms(field, given)


class CacheCalls:
    """Provides `cached` to `KeyValue` and `AsyncKeyValue`. The decorated function decides whether calls are awaited."""

    def cached(
        self,
        *,
        ttl: Duration,
        stale: Duration | None = None,
        name: str | None = None,
        serializer: Literal["json", "pickle"] = "json",
        database: int = 15,
        claim_ttl: Duration = CLAIM_TTL_S,
        timeout: Duration | None = 2.0,
    ) -> Decorator:
        """Return a decorator that keeps the results of a function or a coroutine function in the store.

        Of all callers that miss a result, one computes it and the others wait. In an outage, each computes without
        storing. The decorated function has `invalidate`, which takes the same arguments, and `invalidate_all`.

        Args:
            ttl: seconds for which a result is kept; `math.inf`: until it is invalidated or evicted.
            stale: seconds after an expiry in which callers get the previous result instead of waiting for the next.
            name: identifies the function in the store; by default its module and its qualified name.
            serializer: the format of results. With "pickle", every client that may write can run code in this process.
            database: the Redis database of the results, 1 to 15. It becomes evictable, unless it has other keys.
            claim_ttl: seconds without contact after which a computing process counts as dead.
            timeout: seconds to wait for each answer of the store; None: the store's own limit.

        Raises:
            InvalidArgument: from a call: an argument's type cannot be part of a cache key, or the result is not JSON.
        """
        from tenure._api.caching.functions import Decorator, mark_evictable
        from tenure._api.caching.serializers import SERIALIZERS

        if serializer not in SERIALIZERS:
            raise refuse("serializer", f'expected "json" or "pickle", not {serializer!r}')
        if type(database) is not int or not 0 < database < DATABASES:
            raise refuse("database", f"expected 1 to 15, since database 0 has your own keys, not {database!r}")
        value_ms = checked_ms("ttl", ttl)
        stale_ms = checked_ms("stale", stale) if stale else 0
        if value_ms == MAX_TTL_MS:
            value_ms = stale_ms = NO_TTL
        policy = Policy(value_ms, stale_ms, checked_ms("claim_ttl", claim_ttl), fails_open=True, mark=mark_evictable)
        store = getattr(self, "_store", self)  # `aio` reads through its blocking store
        timeout_s = timeout_seconds(timeout)
        return Decorator(store, policy, name=name, serializer=serializer, database=database, timeout_s=timeout_s)
