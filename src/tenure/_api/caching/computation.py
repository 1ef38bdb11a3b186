"""`Computation`: handles one cache miss. The call gets another caller's value, or computes and publishes the value.

A cache entry has up to three keys in one database: the value, a *claim* that names the caller that is computing it,
and a *stale copy* that outlives the value. The background thread is the thread that runs tenure's own tasks.

1. A caller sets the claim to a random token, in a transaction that finds neither a value nor a claim. Others poll.
2. Only then does it compute. Meanwhile the background thread renews the claim, which expires if the process dies.
3. One transaction checks that the claim still has this token, writes the value and its copy, and deletes the claim.

An invalidation deletes all three keys. So whatever a linearizable read finds afterwards was claimed, and therefore
computed, after the invalidation. Callers share results only through such reads, also within one process. A claim that
expires or is evicted costs a second computation, but never that guarantee.

The steps are written once, as coroutines. Over `BlockingCalls` they never suspend, so they need no event loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import time
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from tenure._api.caching.outages import is_outage, logger, outage_of
from tenure._api.commands import number
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure.errors import StoreFull, TenureError, TooLarge

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Iterator

    from tenure._api.databases import Database, Writes

__all__ = ["CLAIM", "CLAIM_TTL_S", "PREVIOUS", "Computation", "Policy", "keys_of"]

T = TypeVar("T")

CLAIM = b"tenure:cached:\0claim:"
PREVIOUS = b"tenure:cached:\0previous:"
CLAIM_TTL_S = 10.0
RENEWALS = 4  # within the claim's TTL
FIRST_PAUSE_S = 0.002
WARN_AGAIN_S = 60.0

running: ContextVar[tuple[Computation, ...]] = ContextVar("tenure_computations", default=())
warned_at: dict[type, float] = {}


def keys_of(key: bytes) -> list[bytes]:
    """Return the three keys of a cache entry: those of its value, its claim and its stale copy."""
    return [key, CLAIM + key, PREVIOUS + key]


class Policy(NamedTuple):
    """The TTLs of a cache's entries, and how the cache handles outages and eviction.

    Attributes:
        ttl_ms: the TTL of a value; 0: no TTL.
        stale_ms: how much longer the stale copy is kept; 0: there is no copy.
        claim_ttl_ms: the TTL of a claim, after which the claim of a dead process expires.
        fails_open: whether a call computes without storing in an outage. Otherwise it raises.
        mark: tells the store whether it may evict the database's keys. It may block, and is called before each claim.
    """

    ttl_ms: int
    stale_ms: int
    claim_ttl_ms: int
    fails_open: bool
    mark: Callable[[Database], object]


class AsyncCalls:
    """The store calls and sleeps that a `Computation` awaits, for asyncio."""

    def __init__(self, data: Database) -> None:
        self.data = data

    async def read(self, keys: list[bytes]) -> list[bytes | None]:
        return await self.data.get_many_async(keys)

    async def write(self, *command: bytes) -> Any:
        return await self.data.write_async(*command)

    async def version(self) -> int:
        return await self.data.version_async()

    async def commit(self, version: int | None, exists: dict[bytes, bool], writes: Writes) -> bool:
        return await self.data.commit_async(version, exists, writes)

    async def mark(self, policy: Policy) -> None:
        await asyncio.to_thread(policy.mark, self.data)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


class BlockingCalls(AsyncCalls):
    """The calls of `AsyncCalls` in a form that blocks the thread and never suspends."""

    async def read(self, keys: list[bytes]) -> list[bytes | None]:
        return self.data.get_many(keys, None)

    async def write(self, *command: bytes) -> Any:
        return self.data.write(*command)

    async def version(self) -> int:
        return self.data.version()

    async def commit(self, version: int | None, exists: dict[bytes, bool], writes: Writes) -> bool:
        return self.data.commit(version, exists, writes)

    async def mark(self, policy: Policy) -> None:
        policy.mark(self.data)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251


def run_blocking(steps: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never suspends, without an event loop, and return its result."""
    try:
        steps.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("a blocking step has suspended")


class Computation:
    """Gets or computes the value for one cache miss. Only the calling thread or task uses the object."""

    def __init__(self, data: Database, key: bytes, policy: Policy) -> None:
        self._data, self._policy = data, policy
        self._key, self._claim, self._previous = keys_of(key)
        self._token = b""  # empty unless the store may have this call's claim
        self._is_claimed = self._is_running = False
        self._renewals: asyncio.Task[None] | None = None

    def result(self, compute: Callable[[], bytes]) -> bytes:
        """Return the entry's value. `compute` is called unless another caller provides it."""
        calls = BlockingCalls(self._data)
        try:
            if (found := run_blocking(self._find_or_claim(calls))) is not None:
                return found
            try:
                with self._computing():
                    value = compute()
            except Exception:
                run_blocking(self._release(calls))
                raise
            return run_blocking(self._publish(calls, value))
        finally:
            self._release_later()

    async def result_async(self, compute: Callable[[], Awaitable[bytes]]) -> bytes:
        """The asyncio form of `result`."""
        calls = AsyncCalls(self._data)
        try:
            if (found := await self._find_or_claim(calls)) is not None:
                return found
            try:
                with self._computing():
                    value = await compute()
            except Exception:
                await self._release(calls)
                raise
            return await self._publish(calls, value)
        finally:
            self._release_later()

    # ----------------------------------------------------------------------------------------------------------- steps

    async def _find_or_claim(self, calls: AsyncCalls) -> bytes | None:
        """Wait for another caller's value, or take the claim. Returns the value, or None if this call must compute.

        While another caller has the claim, a stale copy is returned if there is one. In an outage, at the store's
        memory limit or in a recursive call, the call computes without the claim.
        """
        backend, policy = self._data.backend, self._policy
        keys = [self._key, self._claim, self._previous][: 3 if policy.stale_ms else 2]
        pause_s, max_pause_s = FIRST_PAUSE_S, backend.traits.max_read_pause_s
        with self._tolerating_failures():
            while True:
                with self._guard(writes=False):
                    value, claim, *previous = await calls.read(keys)
                if value is not None:
                    return value
                if claim is None:
                    if await self._take_claim(calls):
                        break
                elif previous and previous[0] is not None:
                    return previous[0]
                elif any(one._is_running and one._token == claim for one in running.get()):
                    break  # a recursive call would wait for itself
                await calls.sleep(pause_s)
                pause_s = min(1.5 * pause_s, max_pause_s)
        return None

    async def _take_claim(self, calls: AsyncCalls) -> bool:
        with self._guard(writes=True):
            await calls.mark(self._policy)
            self._token = secrets.token_hex(16).encode()
            writes: Writes = {self._claim: (self._token, self._policy.claim_ttl_ms)}
            self._is_claimed = await calls.commit(None, {self._key: False, self._claim: False}, writes)
        if not self._is_claimed:
            self._token = b""
        return self._is_claimed

    async def _publish(self, calls: AsyncCalls, value: bytes) -> bytes:
        """Store `value` if this call still has the claim. Returns `value`, or a value that was stored meanwhile."""
        if not self._is_claimed:
            return value
        policy = self._policy
        writes: Writes = {self._claim: None, self._key: (value, policy.ttl_ms)}
        writes[self._previous] = (value, policy.ttl_ms + policy.stale_ms) if policy.stale_ms else None
        with self._tolerating_failures(), self._guard(writes=True):
            while True:  # a renewal may cause a conflict; the loop ends with the claim's TTL at the latest
                version = await calls.version()  # first: a claim that is unchanged since then is the one read next
                stored, claim = await calls.read([self._key, self._claim])
                if stored is not None:
                    return stored
                if claim != self._token or await calls.commit(version, {self._claim: True, self._key: False}, writes):
                    self._token = b""
                    break
        return value

    async def _release(self, calls: AsyncCalls) -> None:
        """Release the claim, so that the next caller can compute. If that fails, the claim expires by its TTL."""
        if self._token:
            with contextlib.suppress(TenureError, OSError):
                await calls.write(b"SET", self._claim, b"", b"IFEQ", self._token, b"PX", b"1")
                self._token = b""

    def _release_later(self) -> None:
        if self._token:
            background().start(lambda: self._release(AsyncCalls(self._data)))

    # -------------------------------------------------------------------------------------------------------- failures

    def _guard(self, *, writes: bool) -> contextlib.AbstractContextManager[None]:
        if not self._policy.fails_open:
            return contextlib.nullcontext()
        return outage_of(self._data.backend).guard(self._data, writes=writes)

    @contextlib.contextmanager
    def _tolerating_failures(self) -> Iterator[None]:
        try:
            yield
        except (StoreFull, TooLarge) as error:
            if now_s() >= warned_at.get(type(error), -WARN_AGAIN_S) + WARN_AGAIN_S:
                warned_at[type(error)] = now_s()
                logger.warning("a result is not cached, so every call computes it: %s", error)
        except TenureError as error:
            if not self._policy.fails_open or not is_outage(error, self._data.backend):
                raise

    # -------------------------------------------------------------------------------------------------------- renewals

    @contextlib.contextmanager
    def _computing(self) -> Iterator[None]:
        if not self._is_claimed:
            yield
            return
        thread, outer = background(), running.get()
        try:
            self._is_running = True
            running.set((*outer, self))
            thread.post(self._start_renewals)
            with contextlib.suppress(RuntimeError):  # without a thread, the claim lasts for its TTL
                thread.need(self)
            yield
        finally:
            self._is_running = False
            running.set(outer)
            thread.post(self._stop_renewals)
            thread.need_no_more(self)

    def _start_renewals(self) -> None:
        self._renewals = background().spawn(self._renew(self._token))

    def _stop_renewals(self) -> None:
        if self._renewals is not None:
            self._renewals.cancel()

    async def _renew(self, token: bytes) -> None:
        ttl_ms = self._policy.claim_ttl_ms
        while self._is_running and not self._data.backend.is_closed():
            await asyncio.sleep(ttl_ms / 1000 / RENEWALS)
            with contextlib.suppress(TenureError, OSError):
                if not await self._data.write_async(b"SET", self._claim, token, b"IFEQ", token, b"PX", number(ttl_ms)):
                    return
