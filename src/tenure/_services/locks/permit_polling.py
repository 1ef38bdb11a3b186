"""`PermitPolling`: acquires a permit from a leader that runs release 25a58941, which does not count permits.

As that release's own clients do, the caller takes its permit as a plain lock, lists all permits, and keeps its own only
if it fits. That is safe because, of any concurrent holders, the last to arrive saw all the others. Callers that must
wait line up for the lock with the queue's name, and its holder polls. Delete this module after the next release.
"""

import asyncio
import math
import time
lazy from collections.abc import Awaitable, Callable, Generator
lazy from typing import Any

from tenure._api.codec import locks
from tenure._process.clock import now_s
from tenure._services.locks import acquisitions
from tenure._services.locks.acquisitions import Acquisition, LockOptions
from tenure._services.locks.blocks import Block, Entry
from tenure._services.locks.lock import release_acquisition, release_acquisition_async
from tenure._services.locks.permits import listing_command, new_permit, permits_in, size_of
from tenure._services.locks.renewals import renewals
lazy from tenure._api.holders import Held

QUEUE_TTL_S = 3.0  # the longest that a dead waiter delays the others
FIRST_POLL_S, MAX_POLL_S = 0.002, 0.05

# Yields a blocking function, its asyncio version and their arguments, and receives the result.
type Steps[T] = Generator[tuple[Callable[..., Any], Callable[..., Awaitable[Any]], tuple[Any, ...]], Any, T]


def count_ahead(permits: list[Held], token: int, size: int) -> int:
    """Count the permits that are ahead of the one with `token`.

    Later callers have counted that permit, so theirs are not ahead, unless one of them specified a larger size.
    """
    later = [permit for permit in permits if permit.token > token]
    return len(permits) - 1 - (len(later) if all(size_of(permit) <= size for permit in later) else 0)


class PermitPolling:
    """Acquires a permit for one caller.

    Attributes:
        taken: the locks that were requested and not released. The caller must abandon them after an error.
    """

    def __init__(self, queue: LockOptions, size: int, entry: Entry, deadline: float, taken: list[Acquisition]) -> None:
        self._queue, self._size, self._entry, self._deadline, self.taken = queue, size, entry, deadline, taken
        self._backend = queue.backend

    def run(self) -> Acquisition:
        """Wait for a permit, which is then being renewed. Raises `LockHeld` at the deadline."""
        steps, result = self._steps(), None
        while not isinstance(step := advance(steps, result), Acquisition):
            result = step[0](*step[2])
        return step

    async def run_async(self) -> Acquisition:
        """The asyncio version of `run`."""
        steps, result = self._steps(), None
        while not isinstance(step := advance(steps, result), Acquisition):
            result = await step[1](*step[2])
        return step

    def _steps(self) -> Steps[Acquisition]:
        place, pause_s = None, FIRST_POLL_S
        while True:
            reply = yield from self._list()
            is_first = place is not None or all(element[0] != self._queue.name for element in reply)
            if is_first and len(permits_in(self._queue, reply)) < self._size and (permit := (yield from self._try())):
                break
            if now_s() >= self._deadline or (place is not None and place.is_store_closing):
                raise self._queue.held()
            if place is None:
                options = LockOptions(self._backend, self._queue.name, QUEUE_TTL_S)
                yield from self._take(place := Acquisition(options, Block(Entry(), reenters=False)))
            else:
                yield time.sleep, asyncio.sleep, (pause_s,)
                pause_s = min(1.5 * pause_s, MAX_POLL_S)
        if place is not None:
            yield from self._release(place)
        return permit

    def _try(self) -> Steps[Acquisition | None]:
        permit = new_permit(self._queue, self._size, self._entry)
        permit.options.size = 0
        yield from self._take(permit)
        permits = permits_in(self._queue, (yield from self._list()))
        is_listed = any(held.token == permit.token for held in permits)
        fits = is_listed and count_ahead(permits, permit.token, self._size) < self._size
        if fits and self._backend.traits.may_lose_renewals:
            # After a failover, the listing may omit holders. A second request waits until they have stopped.
            wait_ms = math.ceil(min(max(0.0, self._deadline - now_s()) * 1000, locks.WAIT_FOREVER_MS))
            arguments = permit.request(locks.ACQUIRE, wait_ms), self._timeout_s()
            fits = locks.decode((yield self._backend.send, self._backend.send_async, arguments)) == permit.token
        if fits and not permit.is_lost():
            return permit
        yield from self._release(permit)
        return None

    def _list(self) -> Steps[Any]:
        return (yield self._backend.query, self._backend.query_async, (listing_command(self._queue), self._timeout_s()))

    def _take(self, lock: Acquisition) -> Steps[None]:
        self.taken.append(lock)
        renewals().add(lock)
        yield lock.acquire, lock.acquire_async, (self._deadline,)
        renewals().keep(lock)

    def _release(self, lock: Acquisition) -> Steps[None]:
        lock.valid_until = 0.0
        lock.block.entries.clear()
        yield release_acquisition, release_acquisition_async, (lock,)
        self.taken.remove(lock)

    def _timeout_s(self) -> float:
        return max(0.0, self._deadline - now_s()) + acquisitions.GRACE_S


def advance(steps: Steps[Acquisition], result: object) -> Any:
    """Send `result` to the generator. Returns its next step, or the permit if it has finished."""
    try:
        return steps.send(result)
    except StopIteration as end:
        return end.value
