"""`Waitlist`: tracks the callers in this process that are waiting for a semaphore, and obtains permits for them.

Waiters send no requests themselves; the background thread acquires permits on their behalf. Waiters that arrive
together form a *batch*, which waits for the semaphore's *queue* lock with a single request. The leader grants that lock
in order of arrival, which keeps the semaphore fair across processes. This is compatible with the older version
39ca597c, in which each caller waits for the queue lock individually.

A batch's *turn* lasts as long as it holds the queue lock. During its turn, the batch renews that lock, polls for free
permits and takes them. Releasing a permit in this process triggers an immediate poll. The batch releases the queue lock
before its last waiter returns, so that this waiter finds the queue empty if it immediately asks for another permit.

Nothing restarts a task that fails, for example for lack of memory, and a waiter may have no deadline. So every task and
callback that is responsible for waiters passes its errors on to them. Answering can fail too, so a batch keeps an
attempt's outcomes until they are delivered, and its task repeats a failed delivery once.

Safety does not depend on any of this. See `admission` for the rule that admits callers, and for the terminology.
"""

import asyncio
import contextlib
import copy
import math
from collections import OrderedDict, deque
from functools import partial
from itertools import islice, takewhile
from weakref import WeakValueDictionary
lazy from collections.abc import Mapping

from tenure._api import problems
from tenure._api.codec import locks
from tenure._api.locks import acquisitions
from tenure._api.locks.acquisitions import Acquisition, LockOptions
from tenure._api.locks.admission import Attempt, Listing
from tenure._api.locks.blocks import Entry
from tenure._api.locks.lock import release_acquisition_async
from tenure._api.locks.renewals import renewals
from tenure._api.locks.restores import grants_paused, read_last_restore
from tenure._api.locks.waiters import discard
from tenure._process.background import SHORTAGE_ERRORS, background
from tenure._process.clock import now_s
from tenure._process.forks import PerProcess
from tenure._process.restarts import Supervisor
from tenure._process.waiting import Notifier
from tenure.errors import Closed, OutcomeUnknown, TenureError, Timeout
lazy from tenure._api.backend import Backend
lazy from tenure._api.locks.waiters import Waiter

PURPOSE = "admitting waiters to a semaphore"
QUEUE_TTL_S = 3.0  # the longest that a dead or hung waiter at the head of the queue can delay the others
FIRST_POLL_S, MAX_POLL_S, POLL_GROWTH = 0.002, 0.05, 1.5
# Each batch's turn in the queue costs several round trips, so fewer and larger batches are cheaper. To make batches
# larger, a batch that follows another into the queue first pauses to collect more waiters. The pause is GATHER_S for
# each batch that this process has in the queue, up to MAX_GATHER_S.
GATHER_S, MAX_GATHER_S = 0.002, 0.02
DIRECT_ATTEMPTS_WAIT_S = 0.25  # how long new waiters wait for earlier callers to finish their direct attempts
MAX_TIMEOUT_DOUBLINGS = 6
MAX_PERMITS_PER_ATTEMPT = 128  # the most permits per attempt, so that the attempt finishes well before they expire
CLOSED_ERROR = "the store is closed"

type Outcomes = Mapping[Waiter, Acquisition | Exception]


class WaiterBatch:
    """Waiters that share a position in the queue.

    Attributes:
        waiters: those that have no outcome yet, in order of arrival.
        outcomes: the results of the last attempt, until they are delivered.
        error: the outcome for all other waiters, until it is delivered.
        task: set once the batch is queued.
    """

    def __init__(self) -> None:
        self.waiters: OrderedDict[Waiter, None] = OrderedDict()
        self.outcomes: Outcomes = {}
        self.error: Exception | None = None
        self.task: asyncio.Task[None] | None = None

    @property
    def first(self) -> Waiter:
        return next(iter(self.waiters))

    def admissible_waiters(self, held: int) -> list[Waiter]:
        """Return the waiters at the front that can be admitted while `held` permits are taken.

        The result only includes consecutive waiters that specified the same semaphore size.
        """
        size = self.first.size
        alike = takewhile(lambda waiter: waiter.size == size, self.waiters)
        return list(islice(alike, max(0, min(size - held, MAX_PERMITS_PER_ATTEMPT))))


class Waitlist:
    """This process's waiters for one semaphore, returned by `get_waitlist`.

    Callers modify the attributes below. All other state belongs to the background thread.

    Attributes:
        trying: the callers that are making a direct attempt.
        waiting: the callers that have joined, and have not returned yet.
        waiting_tasks: the subset of `waiting` that are asyncio tasks.
    """

    def __init__(self) -> None:
        self.trying: dict[Waiter, None] = {}
        self.waiting: dict[Waiter, None] = {}
        self.waiting_tasks: dict[Waiter, None] = {}
        self._notifier = Notifier()  # notified when a permit is released or a direct attempt ends
        self._released_tokens: deque[int] = deque()  # the tokens of recently released permits
        self._new_waiters = WaiterBatch()
        self._queued: set[WaiterBatch] = set()
        self._batch_of: dict[Waiter, WaiterBatch] = {}
        self._in_queue: set[Waiter] = set()  # the waiters for which no listing or attempt is pending
        self._timers: dict[Waiter, asyncio.TimerHandle] = {}
        self._is_queueing_waiters = False
        self._failed_batch: WaiterBatch | None = None  # failed before it was queued, and is not yet answered
        self._gathers_until = self._answered_at = 0.0

    # ------------------------------------------------------------------------------------------ called from any thread

    def join(self, waiter: Waiter) -> None:
        """Add `waiter` to the waitlist. The background thread will answer it."""
        self.waiting[waiter] = None
        if waiter.block.caller.task is not None:
            self.waiting_tasks[waiter] = None
        background().post(self._add_waiter, waiter)

    def forget(self, waiter: Waiter) -> None:
        """Stop tracking a caller that is about to return."""
        self.waiting.pop(waiter, None)
        self.waiting_tasks.pop(waiter, None)
        self._end_direct_attempt(waiter)

    def withdraw(self, waiter: Waiter) -> None:
        """Take an interrupted caller off the waitlist."""
        waiter.leave()
        if waiter in self.waiting:
            background().post(self._dismiss, waiter)
        self.forget(waiter)

    def notify_release(self, permit: Acquisition) -> None:
        """Notify the batch at the head of the queue that a permit was released."""
        if self._queued:
            self._released_tokens.append(permit.token)
            self._notifier.notify()

    def _end_direct_attempt(self, waiter: Waiter) -> None:
        if self.trying.pop(waiter, True) is None:
            self._notifier.notify()

    # --------------------------------------------------------------------------------------------------------- arrival

    def _add_waiter(self, waiter: Waiter) -> None:
        try:
            self._batch_of[waiter] = self._new_waiters
            self._new_waiters.waiters[waiter] = None
            self._end_direct_attempt(waiter)
            if waiter.deadline != math.inf:
                self._schedule_deadline_check(waiter.deadline, waiter)
            if not self._is_queueing_waiters:
                background().spawn(self._queue_new_waiters())
                self._is_queueing_waiters = True
        except Exception as error:  # noqa: BLE001 - re-raised in the caller
            self._answer({waiter: error})

    async def _queue_new_waiters(self) -> None:
        """Group new waiters into batches and queue them. If the queue is empty, first try to admit them directly."""
        try:
            await Supervisor(PURPOSE, log=problems.log_restart).run_async(self._queue_batches)
        finally:
            self._is_queueing_waiters = False

    async def _queue_batches(self) -> None:
        while True:
            if self._failed_batch is not None:
                self._settle(self._failed_batch)
                self._failed_batch = None
            if not (batch := self._new_waiters).waiters:
                return
            try:
                await self._queue_batch(await self._gather_new_waiters())
            except Exception as error:  # noqa: BLE001 - re-raised in the callers
                self._failed_batch, batch.error = batch, error

    async def _queue_batch(self, batch: WaiterBatch) -> None:
        if not self._queued:
            await self._admit_directly(batch)
        self._mark_in_queue(list(batch.waiters))
        if batch.waiters:
            batch.task = background().spawn(self._queue(batch))
            batch.task.add_done_callback(partial(self._unqueue, batch))
            self._queued.add(batch)
            self._gathers_until = now_s() + min(GATHER_S * len(self._queued), MAX_GATHER_S)

    def _unqueue(self, batch: WaiterBatch, _: object) -> None:
        self._queued.discard(batch)

    async def _gather_new_waiters(self) -> WaiterBatch:
        """Return the new waiters as a batch.

        First wait for earlier callers that are still trying to take a permit directly. Those that fail join the batch.
        """
        if not await self._notifier.wait_for_async(lambda: not self.trying, DIRECT_ATTEMPTS_WAIT_S):
            self.trying.clear()
        if self._queued:
            await asyncio.sleep(self._gathers_until - now_s())
        batch, self._new_waiters = self._new_waiters, WaiterBatch()
        for waiter in sorted(batch.waiters, key=lambda waiter: waiter.number):
            batch.waiters.move_to_end(waiter)
        return batch

    async def _admit_directly(self, batch: WaiterBatch) -> None:
        """Admit waiters without queueing, using only the permits that are free now.

        Waiters in other processes may be first in line for permits that become free later.
        """
        listing = None
        while batch.waiters and listing is None:
            listing = await self._list_permits(batch)
        if listing is None or listing.has_waiters:
            return
        held = len(listing.permits)
        while batch.waiters:
            if chosen := batch.admissible_waiters(held):
                held += len(chosen)
                has_failed = await self._attempt(batch, chosen) is None
                if self._deliver(batch) < len(chosen) or has_failed:
                    return
            elif batch.first.deadline <= now_s():
                self._answer({batch.first: batch.first.options.held()})
            else:
                return

    # ------------------------------------------------------------------------------------------------------- the queue

    async def _queue(self, batch: WaiterBatch) -> None:
        try:
            await Supervisor(PURPOSE, log=problems.log_restart).run_async(partial(self._take_turns, batch))
        except MemoryError as error:  # the supervisor could not be created
            batch.error = error
            self._settle(batch)

    async def _take_turns(self, batch: WaiterBatch) -> None:
        self._settle(batch)
        while batch.waiters:
            try:
                await self._take_turn(batch)
            except Exception as error:  # noqa: BLE001 - re-raised in the callers
                batch.error = error
            self._settle(batch)

    async def _take_turn(self, batch: WaiterBatch) -> None:
        first = batch.first
        ttl_s = min(first.options.ttl_ms / 1000, QUEUE_TTL_S)
        options = LockOptions(first.options.backend, first.options.name, ttl_s, release_on_death=True)
        turn = Acquisition(options, first.block.copy_for(Entry()))
        try:
            renewals().add(turn)
            await turn.acquire_async(math.inf)
            turn.valid_until = 0.0  # stops `Renewals` from renewing the queue lock or reporting it as lost
            await self._admit_from_queue(batch, turn)
        except asyncio.CancelledError:  # the batch's last waiter has left
            await leave_queue(turn)
            raise
        except Exception as error:  # noqa: BLE001 - re-raised in the callers
            batch.error = Closed(CLOSED_ERROR) if turn.is_store_closing else error
            self._settle(batch)
        try:
            await leave_queue(turn)
        finally:
            if not batch.waiters:
                self._queued.discard(batch)
            self._deliver(batch)

    async def _admit_from_queue(self, batch: WaiterBatch, turn: Acquisition) -> None:
        """Admit waiters until none are left or the turn is lost.

        The final outcomes stay in the batch, because they must be delivered after the queue lock is released.
        """
        pause_s, listing = FIRST_POLL_S, None
        while batch.waiters and await renew_queue_lock(turn):
            if listing is None:
                self._released_tokens.clear()
                listing = await self._list_permits(batch)
                continue
            released = {self._released_tokens.popleft() for _ in range(len(self._released_tokens))}
            listing = listing._replace(permits=[permit for permit in listing.permits if permit.token not in released])
            if chosen := batch.admissible_waiters(len(listing.permits)):
                listing = await self._attempt(batch, chosen)
                if not batch.waiters:
                    return
                if self._deliver(batch) == len(chosen):
                    pause_s = FIRST_POLL_S
                    continue
                self._mark_in_queue([waiter for waiter in chosen if waiter in batch.waiters])
                self._released_tokens.clear()  # releasing surplus permits does not create vacancies
                listing = None
            if not await self._notifier.wait_for_async(
                lambda: self._released_tokens, min(pause_s, turn.options.renew_interval_s)
            ):
                pause_s, listing = min(pause_s * POLL_GROWTH, MAX_POLL_S), None

    # -------------------------------------------------------------------------------------------------------- requests

    async def _list_permits(self, batch: WaiterBatch) -> Listing | None:
        """List the semaphore's permits. On failure, pass the error to the batch's first waiter and return None."""
        attempt = Attempt([first := batch.first], self.notify_release)
        try:
            listing = await attempt.run_async(attempt.look())
        except Exception as error:  # noqa: BLE001 - re-raised in the caller
            self._answer({first: error})
            return None
        self._answered_at = now_s()
        return listing

    async def _attempt(self, batch: WaiterBatch, chosen: list[Waiter]) -> Listing | None:
        """Try to take permits for `chosen`. Waiters that get a permit or an error move to the batch's `outcomes`."""
        self._in_queue.difference_update(chosen)
        attempt, listing = Attempt(chosen, self.notify_release), None
        try:
            listing = await attempt.run_async(attempt.take())
        except Exception as error:  # noqa: BLE001 - re-raised in the callers
            batch.outcomes = dict.fromkeys(chosen, error)
        else:
            batch.outcomes = attempt.permits
            self._answered_at = now_s()
        for waiter in batch.outcomes:
            self._remove(waiter)
        return listing

    # --------------------------------------------------------------------------------------------------------- answers

    def _deliver(self, batch: WaiterBatch) -> int:
        """Answer the waiters in the batch's `outcomes`, and return their number."""
        self._answer(outcomes := batch.outcomes)
        batch.outcomes = {}
        return len(outcomes)

    def _settle(self, batch: WaiterBatch) -> None:
        """Deliver the batch's outcomes, and pass its error, if any, to the other waiters. Can be repeated."""
        self._deliver(batch)
        if batch.error is not None:
            self._answer(dict.fromkeys(batch.waiters, batch.error))
            batch.error = None

    def _answer(self, outcomes: Outcomes) -> None:
        for waiter, outcome in outcomes.items():
            waiter.answer(copy_error(outcome) if isinstance(outcome, TenureError) and len(outcomes) > 1 else outcome)
            self._remove(waiter)
        if admitted := [waiter for waiter, outcome in outcomes.items() if isinstance(outcome, Acquisition)]:
            # Give callers twice as long to collect their permits after each restart. Otherwise tasks on a slow event
            # loop would never be admitted.
            timeout_s = QUEUE_TTL_S * 2 ** min(max(waiter.restarts for waiter in admitted), MAX_TIMEOUT_DOUBLINGS)
            asyncio.get_running_loop().call_later(timeout_s, self._release_uncollected, admitted)

    def _release_uncollected(self, admitted: list[Waiter]) -> None:
        """Release permits that hung callers have not collected, and make all waiters in their threads start over."""
        threads = set()
        for waiter in admitted:
            if isinstance(permit := waiter.collect(), Acquisition):
                discard(permit)
                threads.add(waiter.block.caller.thread)
        for waiter in [other for other in self._batch_of if other.block.caller.thread in threads] if threads else ():
            waiter.answer(None)
            self._dismiss(waiter)

    def _remove(self, waiter: Waiter) -> WaiterBatch | None:
        self._in_queue.discard(waiter)
        if (timer := self._timers.pop(waiter, None)) is not None:
            timer.cancel()
        if (batch := self._batch_of.pop(waiter, None)) is not None:
            batch.waiters.pop(waiter, None)
        return batch

    def _dismiss(self, waiter: Waiter) -> asyncio.Task[None] | None:
        """Remove a waiter without answering it. If that empties a queued batch, cancel and return the batch's task."""
        batch = self._remove(waiter)
        if batch is None or batch.waiters or batch.task is None:
            return None
        batch.task.cancel()
        return batch.task

    # ------------------------------------------------------------------------------------------------------- deadlines

    def _mark_in_queue(self, waiters: list[Waiter]) -> None:
        self._in_queue.update(waiters)
        now = now_s()
        for waiter in waiters:
            if waiter.deadline <= now:
                self._check_deadline(waiter)

    def _schedule_deadline_check(self, instant: float, waiter: Waiter) -> None:
        self._timers[waiter] = asyncio.get_running_loop().call_later(instant - now_s(), self._check_deadline, waiter)

    def _check_deadline(self, waiter: Waiter) -> None:
        """Time out a waiter. If its attempt is still in progress, extend the deadline while the group is responding."""
        try:
            if waiter in self._in_queue:
                background().spawn(time_out(waiter, self._dismiss(waiter)))
            elif (ends_at := max(waiter.deadline, self._answered_at) + acquisitions.GRACE_S) > now_s():
                self._schedule_deadline_check(ends_at, waiter)
            else:
                self._dismiss(waiter)
                waiter.answer(Timeout(f"the group did not answer in time, so {waiter.options} was not acquired"))
        except Exception as error:  # noqa: BLE001 - re-raised in the caller
            self._answer({waiter: error})


async def time_out(waiter: Waiter, leaving: asyncio.Task[None] | None) -> None:
    """Fail `waiter` with `LockHeld`. If a probe finds the group unavailable or pausing, report that instead.

    `leaving` is the task, if any, that is releasing the queue lock.
    """
    options, ends_at = waiter.options, now_s() + acquisitions.GRACE_S
    try:
        restore = await read_last_restore(options.backend, acquisitions.GRACE_S)
        error: Exception = grants_paused(options) if restore.is_pausing else options.held()
    except Exception as failure:  # noqa: BLE001 - re-raised in the caller
        error = failure
    try:
        if leaving is not None:
            await asyncio.wait([leaving], timeout=max(0.0, ends_at - now_s()))
        waiter.answer(error)
    except MemoryError as failure:
        waiter.answer(failure)


async def renew_queue_lock(turn: Acquisition) -> bool:
    """Renew the queue lock when due. Returns False if it is lost, and raises `Closed` if the store is closing."""
    if turn.is_store_closing:
        raise Closed(CLOSED_ERROR)
    if now_s() >= turn.renew_at:
        turn.renew_at = now_s() + turn.options.renew_interval_s
        with contextlib.suppress(Timeout, OutcomeUnknown):  # in an outage, the next listing blocks anyway
            return bool(
                locks.decode(await turn.options.backend.send_async(turn.request(locks.RENEW), acquisitions.GRACE_S))
            )
    return True


async def leave_queue(turn: Acquisition) -> None:
    """Release the queue lock, or withdraw the request for it. If that fails, `Renewals` tries again."""
    with contextlib.suppress(TenureError, *SHORTAGE_ERRORS):
        try:
            if turn.may_be_held and not turn.is_store_closing:
                if turn.expires_at:
                    turn.block.entries.clear()
                    await release_acquisition_async(turn)
                else:
                    await turn.options.backend.send_async(turn.request(locks.RELEASE), turn.release_timeout_s)
        finally:
            discard(turn)  # also repeats the release if the acquire request is still in flight


def copy_error(error: TenureError) -> TenureError:
    """Copy an error so that each caller can raise its own instance, with its own traceback."""
    copied = copy.copy(error)
    copied.__cause__ = error.__cause__
    return copied


all_waitlists: PerProcess[WeakValueDictionary[tuple[Backend, bytes], Waitlist]] = PerProcess(WeakValueDictionary)


def get_waitlist(options: LockOptions) -> Waitlist:
    """Return this process's waitlist for a semaphore. A waitlist lives as long as it has callers, tasks or permits.

    Racing threads may each get their own waitlist, which only costs extra requests.
    """
    waitlists, key = all_waitlists.get(), (options.backend, options.name)
    return waitlists.get(key) or waitlists.setdefault(key, Waitlist())
