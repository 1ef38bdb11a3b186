"""`Admission`: how one caller gets a permit of a semaphore. Semaphores are built from plain locks alone.

A *permit* is a lock with a name of its own: the semaphore's name, a zero byte, the caller's size and a random number.
The caller takes it first, and then lists the permits. The *size* is the number of permits that the caller allows. The
caller enters if fewer permits than that are ahead of its own. Of any callers that are inside together, the last to take
its permit has seen all the others. Safety rests on that alone. A listing omits a permit only once the log has decided
its expiry, so the callers' TTLs and delays do not matter.

The *queue* is one more lock, whose name ends with the zero byte. A caller that finds the semaphore full, or the queue
taken, waits for that lock. Only its holder polls for a vacancy, so waiters enter in order of arrival. The holder renews
the queue itself: a waiter that hangs must not keep the others out.

A *claim* is the object for one attempt to hold a lock. A lock's *token* is higher than those of locks that were granted
earlier. A *listing* is the result of a query for a semaphore's locks. The steps are generators that yield their calls,
so they are written once for threads and for asyncio.
"""

from __future__ import annotations

import contextlib
import math
import secrets
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias, TypeVar

from tenure._api.codec import locks
from tenure._api.holders import held_from, holders_command
from tenure._api.locks import claims
from tenure._api.locks.blocks import Block, Caller, Entry
from tenure._api.locks.claims import Claim, Terms
from tenure._api.locks.faces import give_back, give_back_async
from tenure._api.locks.renewals import renewals
from tenure._api.locks.waits import Wait
from tenure._process.clock import now_s
from tenure.errors import InvalidArgument, LockHeld, OutcomeUnknown, TenureError, Timeout

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Generator

    from tenure._api.holders import Held

__all__ = ["Admission", "Listing", "listing_command", "listing_from"]

T = TypeVar("T")

QUEUE_TTL_S = 3.0  # at most; for this long, a first waiter that has died delays the others
FIRST_POLL_S, MAX_POLL_S, POLL_GROWTH = 0.002, 0.05, 1.5
BLOCKS_ITS_HOLDERS = (
    "waiting for this semaphore would block the thread that the callers ahead need: use `async with aio.semaphore(...)`"
)

# A call in its blocking and its asyncio form, and its arguments.
Step: TypeAlias = "tuple[Callable[..., Any], Callable[..., Awaitable[Any]], tuple[Any, ...]]"
Steps: TypeAlias = "Generator[Step, Any, T]"


class Listing(NamedTuple):
    """A semaphore's held permits, in the order of their tokens, and whether a caller waits in its queue."""

    permits: list[Held]
    has_waiters: bool


def listing_command(queue: Terms) -> list[bytes]:
    """Build the query that lists a semaphore's permits and its queue lock."""
    return holders_command(queue.name, queue.family + b"\1")


def listing_from(queue: Terms, reply: list[Any]) -> Listing:
    """Decode the reply to `listing_command`.

    The reply also has the locks of semaphores whose names extend this name by a zero byte. Those are left out.
    """
    own = [held_from(one) for one in reply if one[0].rpartition(b"\0")[0] == queue.family]
    permits = sorted((one for one in own if one.name != queue.name), key=lambda one: one.token)
    return Listing(permits, len(permits) < len(own))


def size_of(permit: Held) -> float:
    size = permit.name.rpartition(b"\0")[2].partition(b":")[0]
    return int(size) if size.isdigit() else math.inf


def count_ahead(permits: list[Held], token: int, size: int) -> int:
    """Count the permits that are ahead of the caller's own permit, which has `token`.

    Usually only earlier permits count, because the callers of later ones have counted this permit themselves. But a
    later caller whose size exceeds `size` may have entered although the semaphore is full for this caller. If there is
    such a caller, all other permits count.
    """
    later = [one for one in permits if one.token > token]
    return len(permits) - 1 - (len(later) if all(size_of(one) <= size for one in later) else 0)


class Admission:
    """One caller's attempt to get a permit, for a single call of `run` or `run_async`.

    `terms`, the validated arguments, has the name of the queue lock and the TTL of the permit.
    """

    def __init__(self, terms: Terms, size: int, entry: Entry, deadline: float) -> None:
        self._terms, self._size, self._entry, self._deadline = terms, size, entry, deadline
        self._backend = terms.backend
        self._claims: list[Claim] = []  # those that are not released yet

    def run(self) -> Claim:
        """Wait for a permit and return its claim. Raises `LockHeld` at the deadline."""
        steps = self._steps(blocks=True)
        try:
            with Wait(self._terms):
                step = advance(steps.send, None)
                while not isinstance(step, Claim):
                    try:
                        result = step[0](*step[2])
                    except TenureError as error:
                        step = advance(steps.throw, error)
                    else:
                        step = advance(steps.send, result)
                return step
        except BaseException as error:
            self._fail(error)
            raise

    async def run_async(self) -> Claim:
        """The asyncio form of `run`."""
        steps = self._steps(blocks=False)
        try:
            with Wait(self._terms):
                step = advance(steps.send, None)
                while not isinstance(step, Claim):
                    try:
                        result = await step[1](*step[2])
                    except TenureError as error:
                        step = advance(steps.throw, error)
                    else:
                        step = advance(steps.send, result)
                return step
        except BaseException as error:
            self._fail(error)
            raise

    def _fail(self, error: BaseException) -> None:
        for claim in self._claims:
            claim.until = 0.0  # no block has run, so there is no loss to report
            renewals().abandon(claim)
        self._entry.exit = None
        if isinstance(error, LockHeld) and any(claim.is_unwanted for claim in self._claims):
            raise renewals().refusal() from None

    def _steps(self, *, blocks: bool) -> Steps[Claim]:
        self._backend.attach()
        seen = yield from self._list()
        permit = None if seen.has_waiters else (yield from self._try(seen))
        while permit is None:
            if now_s() >= self._deadline:
                raise self._terms.held()
            if blocks:
                self._check_thread()
            entry = Entry()
            entry.exit = self._entry.exit
            ttl_s = min(self._terms.ttl_ms / 1000, QUEUE_TTL_S)
            turn = yield from self._take(Terms(self._backend, self._terms.name, ttl_s, release_on_death=True), entry)
            turn.until = 0.0  # so the background thread does not renew it
            permit = yield from self._wait_as_first(turn)
            yield from self._give_back(turn)
        return permit

    def _check_thread(self) -> None:
        """Raise if waiting would deadlock, because it blocks asyncio tasks of this thread that must finish first.

        Those are tasks that hold all permits, or that wait ahead in the queue.
        """
        caller, terms = Caller(), self._terms
        stopped = [
            one.terms.name
            for one in dict(renewals().claims)
            if one.terms.backend is terms.backend and one.terms.family == terms.family and not one.is_over()
            if not caller.is_like(one.block.caller) and one.block.needs_thread_of(caller)
        ]
        if terms.name in stopped or len(stopped) >= self._size:
            raise (InvalidArgument if self._deadline == math.inf else LockHeld)(BLOCKS_ITS_HOLDERS)

    def _wait_as_first(self, turn: Claim) -> Steps[Claim | None]:
        """Poll for a permit while holding the queue lock `turn`. Returns None at the deadline, or if `turn` is lost."""
        pause_s, notifier = FIRST_POLL_S, turn.terms.notifier
        while (permit := (yield from self._try((yield from self._list())))) is None and now_s() < self._deadline:
            if now_s() >= turn.renew_at:
                turn.renew_at = now_s() + turn.terms.pause_s
                renewal = (turn.request(locks.KEEP), claims.GRACE_S)
                with contextlib.suppress(Timeout, OutcomeUnknown):  # the next listing waits for the group
                    if not locks.decode((yield self._backend.send, self._backend.send_async, renewal)):
                        break
            sleep_s = min(pause_s, turn.terms.pause_s, self._deadline - now_s())
            if (yield notifier.wait_for, notifier.wait_for_async, (lambda: turn.is_unwanted, sleep_s)):
                raise renewals().refusal()
            pause_s = min(pause_s * POLL_GROWTH, MAX_POLL_S)
        return permit

    def _try(self, seen: Listing) -> Steps[Claim | None]:
        """Take a permit if the listing `seen` has a vacancy, and list again to confirm the vacancy.

        Returns the permit's claim, or None if the semaphore is full.
        """
        if len(seen.permits) >= self._size:
            return None
        shared, began = self._terms, now_s()
        name = b"%b%d:%016x" % (shared.name, self._size, secrets.randbits(64))
        terms = Terms(self._backend, name, shared.ttl_ms / 1000, release_on_death=shared.releases_on_death)
        permit = yield from self._take(terms, self._entry)
        was_quick = now_s() < began + terms.certain_s  # otherwise a member of 01a181e4 may have omitted it
        renewals().keep(permit)
        permits = (yield from self._list_promptly()).permits
        ahead = count_ahead(permits, permit.token, self._size) if was_quick else len(permits) - 1
        may_enter = ahead < self._size and any(one.token == permit.token for one in permits)
        if may_enter and self._backend.traits.may_lose_renewals:
            may_enter = yield from self._take_again(permit)
        if permit.is_unwanted:
            raise renewals().refusal()
        if may_enter and not permit.is_lost():
            return permit
        yield from self._give_back(permit)
        return None

    def _take_again(self, permit: Claim) -> Steps[bool]:
        """Request `permit` a second time, as a guard against a failover. Returns whether it still has its token.

        This is for stores in which a failover may lose renewals of locks, such as PostgreSQL. After a failover, a
        listing may omit holders that are still running. The store then grants no lock for `failover_pause_s`, so that
        those holders stop. The second request waits out that pause, or fails at the deadline.
        """
        left_s = max(0.0, self._deadline - now_s())
        request = permit.request(locks.TAKE, math.ceil(min(left_s * 1000, locks.FOR_EVER_MS)))
        answer = yield self._backend.send, self._backend.send_async, (request, left_s + claims.GRACE_S)
        return locks.decode(answer) == permit.token

    def _list(self) -> Steps[Listing]:
        limit_s = max(0.0, self._deadline - now_s()) + claims.GRACE_S
        reply = yield self._backend.query, self._backend.query_async, (listing_command(self._terms), limit_s)
        return listing_from(self._terms, reply)

    def _list_promptly(self) -> Steps[Listing]:
        """List the semaphore, repeating until an answer is fast enough to trust. Raises `Timeout` if none is.

        A server of the older release 01a181e4 decides by its own clock which permits have expired. If it stalls just
        before it lists them, it omits permits that were renewed meanwhile. A holder stops some time before its TTL
        ends. So a listing that takes less than that margin omits no holder with the same TTL.
        """
        margin_s = self._terms.ttl_ms / 1000 - self._terms.certain_s
        ends_at = max(self._deadline, now_s()) + claims.GRACE_S
        while (asked := now_s()) < ends_at:
            seen = yield from self._list()
            if now_s() < asked + margin_s:
                return seen
        raise Timeout(f"the group answers too slowly for the `ttl` of {self._terms}: try again, or pass a longer one")

    def _take(self, terms: Terms, entry: Entry) -> Steps[Claim]:
        self._claims.append(claim := Claim(terms, Block(entry, reenters=False)))
        renewals().add(claim)
        yield claim.take, claim.take_async, (self._deadline,)
        return claim

    def _give_back(self, claim: Claim) -> Steps[None]:
        claim.until = 0.0
        claim.block.entries.clear()
        yield give_back, give_back_async, (claim,)
        self._claims.remove(claim)


def advance(resume: Callable[[Any], Step], outcome: object) -> Step | Claim:
    """Resume the steps with `outcome`. Returns the next step, or the permit's claim once the steps have ended."""
    try:
        return resume(outcome)
    except StopIteration as end:
        claim: Claim = end.value
        return claim
    finally:
        del outcome  # an error would refer to itself through this frame
