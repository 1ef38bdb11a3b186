"""`Attempt`: the algorithm for acquiring semaphore permits, which uses only plain locks.

A *permit* is a lock with a unique name, made of the semaphore's name, a zero byte, the *size* that the caller specified
for the semaphore, and a random number. A caller first takes its permit and then lists all permits. The caller is
admitted if fewer than *size* permits are ahead of its own. This is safe because, in any set of concurrent holders, the
last to arrive saw all the others. A permit stays listed until its expiry is recorded in the log, so safety does not
depend on TTLs or delays. Callers whose permits are taken in one batch share one listing.

The *queue* is one more lock, whose name ends with the zero byte. Callers that find the semaphore full, or the queue
taken, wait for that lock; see `waitlists`.

Permits are ordered by their *tokens*, which increase with every lock granted. The algorithm is written as generators
that yield their store calls, so the blocking and asyncio APIs can share it.
"""

import asyncio
import math
import secrets
from typing import Any, NamedTuple
lazy from collections.abc import Awaitable, Callable, Generator, Sequence

from tenure._api.codec import locks
from tenure._api.holders import held_from, holders_command
from tenure._api.locks import acquisitions
from tenure._api.locks.acquisitions import Acquisition, LockOptions
from tenure._api.locks.lock import release_acquisition, release_acquisition_async
from tenure._api.locks.renewals import renewals
from tenure._api.locks.waiters import discard
from tenure._process.clock import now_s
from tenure.errors import LockHeld, Timeout
lazy from tenure._api.holders import Held
lazy from tenure._api.locks.waiters import Waiter

# (blocking function, asyncio function, arguments)
type Step = tuple[Callable[..., Any], Callable[..., Awaitable[Any]], tuple[Any, ...]]
type Steps[T] = Generator[Step, Any, T]


class Listing(NamedTuple):
    """A semaphore's held permits in token order, and whether any caller is waiting in its queue."""

    permits: list[Held]
    has_waiters: bool


def listing_command(queue: LockOptions) -> list[bytes]:
    """Build the query that lists a semaphore's permits and its queue lock."""
    return holders_command(queue.name, queue.family + b"\1")


def listing_from(queue: LockOptions, reply: list[Any]) -> Listing:
    """Decode the reply to `listing_command`.

    The reply can include other semaphores whose names start with this name and a zero byte. Those are filtered out.
    """
    own = [held_from(element) for element in reply if element[0].rpartition(b"\0")[0] == queue.family]
    permits = sorted((held for held in own if held.name != queue.name), key=lambda held: held.token)
    return Listing(permits, len(permits) < len(own))


def parse_semaphore_size(permit: Held) -> float:
    size = permit.name.rpartition(b"\0")[2].partition(b":")[0]
    return int(size) if size.isdigit() else math.inf


def count_ahead(permits: list[Held], token: int, size: int) -> int:
    """Count the permits that are ahead of the caller's own permit, which has `token`.

    Usually only earlier permits count, because later callers have already taken this permit into account. However, a
    later caller that specified a larger size may have been admitted when `size` permits were already held. If there is
    such a caller, all other permits count.
    """
    later = [permit for permit in permits if permit.token > token]
    return len(permits) - 1 - (len(later) if all(parse_semaphore_size(permit) <= size for permit in later) else 0)


class Attempt:
    """One attempt to take a permit for each of `waiters`, without waiting for permits to become free.

    All waiters must have specified the same semaphore size. To make the attempt, call `run` or `run_async` with the
    result of `look()`, `take()` or `take_if_vacant()`. If the run raises, all of its permits are released.

    Attributes:
        permits: the acquisitions that have not been released. After a run, only admitted waiters have one.
    """

    def __init__(self, waiters: Sequence[Waiter], on_release: Callable[[Acquisition], object]) -> None:
        """`on_release` is called, from any thread, when a permit has been released or left to expire."""
        self._waiters, self._on_release = waiters, on_release
        self._options = min((waiter.options for waiter in waiters), key=lambda options: options.ttl_ms)
        self._size, self._deadline = waiters[0].size, max(waiter.deadline for waiter in waiters)
        self._backend = self._options.backend
        self.permits: dict[Waiter, Acquisition] = {}

    def run(self, steps: Steps[Listing]) -> Listing:
        """Perform the calls that `steps` yields, and return the final listing."""
        try:
            step = advance(steps, None)
            while not isinstance(step, Listing):
                step = advance(steps, step[0](*step[2]))
            return step
        except BaseException as error:
            self._fail(error)
            raise

    async def run_async(self, steps: Steps[Listing]) -> Listing:
        """The asyncio version of `run`."""
        try:
            step = advance(steps, None)
            while not isinstance(step, Listing):
                step = advance(steps, await step[1](*step[2]))
            return step
        except BaseException as error:
            self._fail(error)
            raise

    def _fail(self, error: BaseException) -> None:
        for permit in self.permits.values():
            discard(permit)
        if isinstance(error, LockHeld) and any(permit.is_store_closing for permit in self.permits.values()):
            raise renewals().refusal() from None

    def look(self) -> Steps[Listing]:
        """List the semaphore's permits without taking one."""
        timeout_s = max(0.0, self._deadline - now_s()) + acquisitions.GRACE_S
        reply = yield self._backend.query, self._backend.query_async, (listing_command(self._options), timeout_s)
        return listing_from(self._options, reply)

    def take_if_vacant(self) -> Steps[Listing]:
        """Like `take`, but first check that a permit is free and that no caller is queued."""
        listing = yield from self.look()
        return listing if listing.has_waiters or len(listing.permits) >= self._size else (yield from self.take())

    def take(self) -> Steps[Listing]:
        """Take a permit for each waiter, list all permits, then release any of ours that do not fit the semaphore."""
        began = now_s()
        permits = list(map(self._new_permit, self._waiters))
        yield combine_calls([(permit.acquire, permit.acquire_async, (self._deadline,)) for permit in permits])
        # After a slow acquisition, a server on the older version `01a181e4` may omit a permit from the listing.
        was_quick = now_s() < began + self._options.safe_ttl_s
        try:
            for permit in permits:
                renewals().keep(permit)
        except RuntimeError:  # the background thread cannot be started, so it cannot release the permits either
            yield release_permits(permits)
            raise
        listing = yield from self._list_until_fresh()
        listed = {permit.token for permit in listing.permits}
        confirmed = [
            permit
            for permit in permits
            if permit.token in listed
            if len(listed) <= self._size
            or (was_quick and count_ahead(listing.permits, permit.token, self._size) < self._size)
        ]
        if confirmed and self._backend.traits.may_lose_renewals:
            confirmed = yield from self._take_again(confirmed)
        if any(permit.is_store_closing for permit in permits):
            raise renewals().refusal()
        admitted = {permit for permit in confirmed if not permit.is_lost()}
        if surplus := [permit for permit in permits if permit not in admitted]:
            yield release_permits(surplus)
            self.permits = {waiter: permit for waiter, permit in self.permits.items() if permit in admitted}
        return listing

    def _new_permit(self, waiter: Waiter) -> Acquisition:
        shared = waiter.options
        name = b"%b%d:%016x" % (shared.name, self._size, secrets.randbits(64))
        options = LockOptions(self._backend, name, shared.ttl_ms / 1000, release_on_death=shared.releases_on_death)
        self.permits[waiter] = permit = Acquisition(options, waiter.block.copy_for(waiter.entry))
        permit.on_forgotten = self._on_release
        renewals().add(permit)
        return permit

    def _take_again(self, permits: list[Acquisition]) -> Steps[list[Acquisition]]:
        """Request `permits` again, to guard against a failover. Returns the permits whose tokens are unchanged.

        This is needed for stores such as PostgreSQL, where a failover can lose lock renewals, so that a listing omits
        holders that are still running. After a failover, the store grants no locks for `failover_pause_s`, which gives
        those holders time to stop. The second request waits out that pause, or fails at the deadline.
        """
        backend, left_s = self._backend, max(0.0, self._deadline - now_s())
        requests = (
            permit.request(locks.ACQUIRE, math.ceil(min(left_s * 1000, locks.WAIT_FOREVER_MS))) for permit in permits
        )
        answers = yield combine_calls(
            [(backend.send, backend.send_async, (request, left_s + acquisitions.GRACE_S)) for request in requests]
        )
        return [permit for permit, answer in zip(permits, answers, strict=True) if locks.decode(answer) == permit.token]

    def _list_until_fresh(self) -> Steps[Listing]:
        """List the permits, retrying until an answer arrives fast enough to trust. Raises `Timeout` if none does.

        The older version `01a181e4` uses the server's clock to decide which permits have expired. If the server stalls
        just before listing them, it omits permits that were renewed during the stall. However, holders give up on a
        permit slightly before it expires. A listing that finishes within that safety margin cannot miss an active
        holder with the same TTL.
        """
        margin_s = self._options.ttl_ms / 1000 - self._options.safe_ttl_s
        ends_at = max(self._deadline, now_s()) + acquisitions.GRACE_S
        while (asked := now_s()) < ends_at:
            listing = yield from self.look()
            if now_s() < asked + margin_s:
                return listing
        raise Timeout(f"the group is responding too slowly for the `ttl` of {self._options}: retry, or increase `ttl`")


def release_permits(permits: list[Acquisition]) -> Step:
    """End `permits`, which no caller has received, and return the step that releases them."""
    for permit in permits:
        permit.valid_until = 0.0
        permit.block.entries.clear()
    return combine_calls([(release_acquisition, release_acquisition_async, (permit,)) for permit in permits])


def combine_calls(steps: list[Step]) -> Step:
    """Combine calls into one step, which returns the list of their results. With asyncio they run concurrently."""
    return call_each, call_each_async, (steps,)


def call_each(steps: list[Step]) -> list[Any]:
    return [call(*arguments) for call, _, arguments in steps]


async def call_each_async(steps: list[Step]) -> list[Any]:
    if len(steps) == 1:  # avoid creating a task
        return [await steps[0][1](*steps[0][2])]
    results = await asyncio.gather(*(call(*arguments) for _, call, arguments in steps), return_exceptions=True)
    for result in results:
        if isinstance(result, BaseException):
            raise result
    return results


def advance(steps: Steps[Listing], result: object) -> Step | Listing:
    """Send `result` to the generator. Returns its next step, or the final listing if it has finished."""
    try:
        return steps.send(result)
    except StopIteration as end:
        listing: Listing = end.value
        return listing
