"""`Renewals`: the task that renews all of a process's locks, and releases abandoned ones.

The task runs on tenure's background thread, and periodically scans all acquisitions. An *acquisition* is one attempt to
hold a lock, and its *block* is the code that runs while the lock is held.

An acquisition is registered before its first request, and stays registered until its lock is definitely not held or is
left to expire. This lets the task clean up no matter where the caller was interrupted.

A scan costs time for every acquisition, so it is rare. It lists those that are due before the next scan in a
*timetable*, from which the task works in between. A caller adds to the timetable if the next scan would come too late.
The timetable may have outdated entries, and a missing one is restored by the next scan.
"""

import asyncio
import contextlib
import heapq
import math
from collections import deque
from functools import partial
from weakref import WeakSet
lazy from collections.abc import Collection, Iterable

from tenure._api import problems
from tenure._api.codec import locks
from tenure._process import exit_hooks
from tenure._process.background import SHORTAGE_ERRORS, Overdue, background
from tenure._process.clock import now_s
from tenure._process.forks import PerProcess
from tenure._process.restarts import Supervisor
from tenure._process.waiting import Notifier
from tenure._services.locks.acquisitions import logger
from tenure._services.locks.backlog import Backlog
from tenure._services.locks.blocks import Caller
from tenure._services.locks.renewal_batches import batches_of, renew
from tenure._services.locks.restores import CHECK_INTERVAL_S, read_last_restore
from tenure.errors import Closed, MemberFailed, OutcomeUnknown, TenureError
lazy from tenure._api.backend import Backend
lazy from tenure._services.locks.acquisitions import Acquisition

MAX_SCAN_INTERVAL_S = 1.0  # the longest time between scans; shorter than the renewal interval for the default TTL
EARLY_FRACTION = 0.25  # a renewal may be early by this fraction of its interval, so that renewals can be batched
PURPOSE = "renewing locks"
RETRY_S = 0.01
# Delays before repeating a release, in case an unanswered acquire request arrives late.
REPEAT_RELEASE_DELAYS_S = (0.1, 2.0)
RELEASE_RETRY_S = 0.25  # the delay before retrying a failed release
BLOCKS_S = 1.0  # how long `close` waits for holders in other threads, and its minimum wait for the group
# The maximum time that `close` waits for the group to release locks. This is long enough to elect a leader or let
# another process take over a shared member, but shorter than a container's shutdown grace period.
RELEASES_WAIT_S = 5.0


class Renewals:
    """This process's acquisitions, and the task that renews them. Use `renewals()` to get the instance.

    Methods are thread-safe unless noted otherwise.

    Attributes:
        acquisitions: all acquisitions that may hold a lock or wait for one.
        holding: the latest acquisition that was granted for each backend and name.
        backlog: the renewals that are under way. A new acquisition must wait for it before its first request.
    """

    def __init__(self) -> None:
        exit_hooks.install_exit_hooks()
        self.acquisitions: dict[Acquisition, None] = {}
        self.holding: dict[tuple[Backend, bytes], Acquisition] = {}
        self.backlog = Backlog(self.holding)
        self._background = background()
        self._closing_backends: WeakSet[Backend] = WeakSet()
        self._exiting_thread: int | None = None  # the thread that is running the exit handlers
        self._ended: set[bytes] = set()  # the names released at exit; a daemon thread must not take them again
        self._removal_notifier = Notifier()
        self._announcements: set[tuple[Backend, bytes]] = set()  # those that have not been answered yet
        self._next_scan_at = self._next_wake_at = math.inf
        self._is_scan_requested = self._was_used = False
        self._additions: deque[Acquisition] = deque()  # for the timetable
        self._task: asyncio.Task[None] | None = None  # only the background thread uses this and the attributes below
        self._sleep: asyncio.Future[None] | None = None
        self._timetable: list[tuple[float, int, Acquisition]] = []  # a heap of (due time, id, acquisition)
        self._busy: dict[Acquisition, asyncio.Task[None]] = {}
        self._probing: dict[Backend, object] = {}  # for each failed member, the one release that keeps asking it
        self._restore_checks: dict[Backend, asyncio.Task[None]] = {}

    def add(self, acquisition: Acquisition) -> None:
        """Register an acquisition before its first request. Raises `self.refusal()` if the store is closing."""
        self.acquisitions[acquisition] = None
        is_closing = self._closing_backends and acquisition.options.backend in self._closing_backends
        if is_closing or (
            self._exiting_thread not in (None, acquisition.block.caller.thread)
            and acquisition.options.family in self._ended
        ):
            acquisition.may_be_held = False
            raise self.refusal()

    def refusal(self) -> BaseException:
        """Return the exception to raise when a caller tries to acquire a lock during shutdown.

        This is `Closed`, except that daemon threads get `SystemExit` at program exit so that they end quietly.
        """
        is_daemon = self._exiting_thread not in (None, Caller().thread) and not self._background.is_current_thread()
        return SystemExit() if is_daemon else Closed("the store is closed")

    def keep(self, acquisition: Acquisition) -> None:
        """Renew a granted acquisition until its block ends. Raises `self.refusal()` if the store is closing."""
        if acquisition.is_store_closing:
            raise self.refusal()
        self.holding[acquisition.options.backend, acquisition.options.name] = acquisition
        self._was_used = True
        self._background.need(acquisition)
        if acquisition.renew_at < self._next_scan_at:
            self._additions.append(acquisition)
            if acquisition.renew_at < self._next_wake_at:
                self._background.post(self._wake)

    def abandon(self, acquisition: Acquisition) -> None:
        """End an acquisition without waiting for the group. If the lock may be held, the task releases it."""
        acquisition.block.entries.clear()
        acquisition.end()
        if not acquisition.may_be_held:
            self.forget(acquisition)
        elif acquisition in self.acquisitions:
            self._additions.append(acquisition)
            self._background.post(self._wake)

    def announce(self, backend: Backend, request: bytes) -> None:
        """Send a request that only informs operators, once and without waiting. Closing the store waits briefly."""
        self._announcements.add((backend, request))
        self._background.start(partial(self._send_announcement, backend, request))

    def is_announcing(self, backends: Collection[Backend] | None) -> bool:
        """Whether one of `backends` (None means all backends) has yet to answer an announcement."""
        return any(backends is None or backend in backends for backend, _ in self._announcements.copy())

    def release_later(self, acquisition: Acquisition) -> None:
        """Have the background task retry a failed release."""
        self.request_scan()
        # In a uWSGI master, the background thread must stop before the fork, so the release is postponed until the
        # thread is next needed.
        self._background.release_need(acquisition)

    def forget(self, acquisition: Acquisition) -> None:
        """Unregister an acquisition, so that the task no longer renews or releases it."""
        if self.holding.get(name := (acquisition.options.backend, acquisition.options.name)) is acquisition:
            self.holding.pop(name, None)
        self._background.release_need(acquisition)
        if not acquisition.block.is_open():  # if the block is still running, process exit must still release the lock
            acquisition.release_on_death(is_wanted=False)
        self.acquisitions.pop(acquisition, None)
        self._removal_notifier.notify()

    def request_scan(self, _: object = None) -> None:
        """Wake the task to scan all acquisitions. The unused argument lets this serve as a weakref callback."""
        self._is_scan_requested = True
        self._background.post(self._wake)

    def give_back_all(
        self, backends: Collection[Backend] | None, caller: Caller, block_timeout_s: float, timeout_s: float
    ) -> None:
        """Release the locks on `backends` (None means all backends). See the module-level `give_back_all`."""
        self._closing_backends.update(backends or ())
        acquisitions = [
            lock for lock in dict(self.acquisitions) if backends is None or lock.options.backend in backends
        ]
        if backends is None:
            self._ended.update(lock.options.family for lock in acquisitions)
            self._exiting_thread = caller.thread
        for acquisition in acquisitions:
            # Set this first, so that a caller that is granted the lock right now does not enter its block.
            acquisition.is_store_closing = True
            if acquisition.valid_until and acquisition.block.is_open():
                acquisition.lose(None)
        running = {lock for lock in acquisitions if lock.valid_until and lock.block.runs_concurrently_with(caller)}
        if backends is None:  # uvicorn exits from inside its event loop, so the loop's other tasks never resume
            running = {lock for lock in running if lock.block.caller.thread != caller.thread}
        awaited = [
            lock for lock in running if not lock.block.needs_thread_of(caller) or caller.thread != Caller().thread
        ]
        self._removal_notifier.wait_for(lambda: not any(lock.block.is_open() for lock in awaited), block_timeout_s)
        staying = {lock for lock in running if lock.block.is_open()}
        leaving = [lock for lock in acquisitions if lock not in staying and lock in self.acquisitions]
        if leaving and block_timeout_s > 0:
            ttl_left_s = max(lock.expires_at for lock in leaving) - now_s()
            self._release_now(leaving, min(timeout_s, max(block_timeout_s, min(ttl_left_s, RELEASES_WAIT_S))))
        for acquisition in acquisitions:
            self.forget(acquisition)
        self._removal_notifier.wait_for(lambda: not self.is_announcing(backends), min(block_timeout_s, timeout_s))
        for acquisition in staying:
            logger.warning(
                "%s stays held until its TTL expires, because it was still in use at shutdown", acquisition.options
            )

    def _release_now(self, acquisitions: list[Acquisition], timeout_s: float) -> None:
        deadline = now_s() + timeout_s
        try:
            self._background.run(partial(self._release_together, acquisitions), timeout_s)
        except Overdue:
            pass
        # Either no thread can be started, or a signal handler is exiting the program from the background thread.
        except RuntimeError:
            for acquisition in acquisitions:
                with contextlib.suppress(TenureError, RuntimeError):
                    acquisition.options.backend.send(acquisition.request(locks.RELEASE), deadline - now_s())
                    acquisition.may_be_held = False
        for acquisition in acquisitions:
            if acquisition.may_be_held and acquisition in self.acquisitions and acquisition.expires_at > now_s():
                logger.warning(
                    "%s may stay held until its TTL expires, "
                    "because the group did not answer the request to release it",
                    acquisition.options,
                )

    # ------------------------------------------------------------------------------------------- the background thread

    async def _send_announcement(self, backend: Backend, request: bytes) -> None:
        try:
            with contextlib.suppress(TenureError, *SHORTAGE_ERRORS):  # for example, an older leader rejects it
                await backend.send_async(request, RELEASES_WAIT_S)
        finally:
            self._announcements.discard((backend, request))
            self._removal_notifier.notify()

    def _wake(self) -> None:
        if self._task is None or self._task.done():
            try:
                self._task = self._background.spawn(self._run())
            except MemoryError:  # otherwise held locks would not be renewed until the next acquisition
                asyncio.get_running_loop().call_later(RETRY_S, self._wake)
        elif self._sleep is not None and not self._sleep.done():
            self._sleep.set_result(None)

    async def _run(self) -> None:
        supervisor = Supervisor(PURPOSE, report=self._report_restart, log=problems.log_restart)
        await supervisor.run_async(self._scan_until_idle)

    def _report_restart(self, message: str) -> None:
        for backend in {acquisition.options.backend for acquisition in dict(self.acquisitions)}:
            problems.report_restart(backend, PURPOSE, message)

    async def _scan_until_idle(self) -> None:
        loop, self._is_scan_requested = asyncio.get_running_loop(), True
        while True:
            # Ensure that any lock granted from now on is added, and wakes this task again.
            self._next_wake_at = math.inf
            if self._is_scan_requested or now_s() >= self._next_scan_at:
                self._next_scan_at = math.inf
                was_used, self._was_used, self._is_scan_requested = self._was_used, False, False
                exit_hooks.watch_sigterm()
                next_scan_at = now_s() + MAX_SCAN_INTERVAL_S
                if not self._scan(next_scan_at) and not was_used:
                    return
                self._next_scan_at = next_scan_at
            while self._additions:
                self._schedule([self._additions.popleft()], self._next_scan_at)
            self._renew_due()
            self._next_wake_at = min(self._next_scan_at, self._timetable[0][0] if self._timetable else math.inf)
            self._sleep = loop.create_future()
            await asyncio.wait([self._sleep], timeout=self._next_wake_at - now_s())

    def _scan(self, until: float) -> bool:
        """Make a new timetable that reaches to `until`. Returns whether any lock is held."""
        self._additions.clear()
        self._timetable.clear()
        acquisitions = dict(self.acquisitions)
        self._schedule(acquisitions, until)
        ttls = {(one.options.backend, one.options.ttl_ms): one.options for one in acquisitions if one.needs_renewals()}
        self._check_for_restores({one.backend for one in ttls.values() if one.renew_interval_s > CHECK_INTERVAL_S})
        return bool(ttls)

    def _schedule(self, acquisitions: Iterable[Acquisition], until: float) -> None:
        """Start releasing the acquisitions that have ended, and add those that are due by `until` to the timetable."""
        for acquisition in acquisitions:
            if not acquisition.block.is_open():
                self._begin_release(acquisition)
            elif acquisition.valid_until and not acquisition.mark_lost_if_expired():
                # While a renewal is under way, only the loss of the lock can fall due.
                due = min(acquisition.valid_until, math.inf if acquisition in self._busy else acquisition.renew_at)
                if due < until:
                    heapq.heappush(self._timetable, (due, id(acquisition), acquisition))

    def _renew_due(self) -> None:
        """Start the renewals that are due, and with them those that soon will be."""
        timetable, now = self._timetable, now_s()
        due: dict[Acquisition, None] = {}
        if not timetable or timetable[0][0] > now:
            return
        ttl_ms, early_s = 0, 0.0
        while timetable:
            due_at, _, acquisition = timetable[0]
            if acquisition.options.ttl_ms != ttl_ms:
                ttl_ms, early_s = acquisition.options.ttl_ms, acquisition.options.renew_interval_s * EARLY_FRACTION
            is_renewal = due_at == acquisition.renew_at
            if due_at - early_s * is_renewal > now:
                break
            heapq.heappop(timetable)
            is_held = acquisition.valid_until and not acquisition.mark_lost_if_expired()
            if is_renewal and is_held and acquisition not in self._busy and acquisition in self.acquisitions:
                if acquisition.block.is_open():
                    due[acquisition] = None
                else:
                    self._begin_release(acquisition)
        for batch in batches_of(due):
            task = self._background.spawn(self._renew(batch))
            task.add_done_callback(partial(self._end_renewal, batch))
            self._busy.update(dict.fromkeys(batch, task))
            self.backlog.begin(batch)

    async def _renew(self, batch: list[Acquisition]) -> None:
        async with self.backlog.slot_for(batch):
            await problems.supervise(batch[0].options.backend, PURPOSE, partial(renew, batch))

    def _end_renewal(self, batch: list[Acquisition], _: object) -> None:
        for acquisition in batch:
            self._busy.pop(acquisition, None)
        self.backlog.end(batch)
        next_scan_at = self._next_scan_at
        if urgent := [one for one in batch if min(one.renew_at, one.valid_until) < next_scan_at]:
            self._additions.extend(one for one in urgent if one in self.acquisitions)
            self._wake()

    def _check_for_restores(self, backends: set[Backend]) -> None:
        """Keep one task running for each of `backends`, and none for any other."""
        for backend, task in list(self._restore_checks.items()):
            if backend not in backends or task.done():
                self._restore_checks.pop(backend).cancel()
        for backend in backends - self._restore_checks.keys():
            if not backend.traits.may_lose_renewals:  # otherwise the renewals are timed to fit the store's own pause
                check = partial(self._watch_for_restores, backend)
                self._restore_checks[backend] = self._background.spawn(problems.supervise(backend, PURPOSE, check))

    async def _watch_for_restores(self, backend: Backend) -> None:
        # The first check can come up to `MAX_SCAN_INTERVAL_S` later than this, which is still within five seconds.
        asked_at = now_s()
        while True:
            await asyncio.sleep(asked_at + CHECK_INTERVAL_S - now_s())
            asked_at = now_s()
            with contextlib.suppress(TenureError):
                if token := await read_last_restore(backend, CHECK_INTERVAL_S):
                    for acquisition in dict(self.acquisitions):
                        if acquisition.valid_until and acquisition.options.backend == backend:
                            acquisition.record_restore(token)
                    self.request_scan()

    def _begin_release(self, acquisition: Acquisition) -> None:
        if acquisition not in self._busy and acquisition in self.acquisitions:
            self._busy[acquisition] = self._background.spawn(self._release_acquisition(acquisition))
            self._busy[acquisition].add_done_callback(lambda _: self._end_release(acquisition))

    def _end_release(self, acquisition: Acquisition) -> None:
        del self._busy[acquisition]
        if acquisition in self.acquisitions:  # the task failed before it could forget the acquisition
            self.request_scan()

    async def _release_acquisition(self, acquisition: Acquisition) -> None:
        if not acquisition.is_store_closing:
            if acquisition.valid_until and acquisition.block.entries:  # an exception has interrupted its `__exit__`
                acquisition.lose(None)
            acquisition.valid_until = 0.0
            acquisition.options.notifier.notify()
        try:
            is_over = await self._release(acquisition)
            for pause_s in REPEAT_RELEASE_DELAYS_S:
                if not is_over:
                    await asyncio.sleep(pause_s)
                    is_over = acquisition not in self.acquisitions or await self._release(acquisition)
        finally:
            self.forget(acquisition)

    async def _release(self, acquisition: Acquisition) -> bool:
        """Send an acquisition's release request. Returns True if nothing is left to do.

        Returns False if the acquire request may still be in flight on the caller's connection.
        """
        if (answer := await self._send_until_answered(acquisition, acquisition.request(locks.RELEASE))) is None:
            return True
        if is_over := bool(acquisition.expires_at or locks.decode(answer)):
            acquisition.may_be_held = False
        return is_over

    async def _send_until_answered(self, acquisition: Acquisition, request: bytes) -> bytes | None:
        """Retry a request until it is answered. Gives up and returns None after one TTL or a permanent failure.

        A failed member may be reopened. Only one request at a time asks it again, and none once the store is closing.
        """
        backend, deadline = acquisition.options.backend, now_s() + acquisition.options.ttl_ms / 1000
        turn = object()
        try:
            while True:
                try:
                    if acquisition.is_store_closing or self._probing.get(backend, turn) is turn:
                        return await backend.send_async(request, max(acquisition.release_timeout_s, BLOCKS_S))
                except MemberFailed:
                    if acquisition.is_store_closing:
                        return None
                    self._probing.setdefault(backend, turn)
                except TenureError as error:
                    if not error.retryable and not isinstance(error, OutcomeUnknown | Closed):
                        return None
                except SHORTAGE_ERRORS:
                    pass
                if backend.is_closed() or acquisition not in self.acquisitions or now_s() >= deadline:
                    return None
                await asyncio.sleep(RELEASE_RETRY_S)
        finally:
            if self._probing.get(backend) is turn:
                del self._probing[backend]

    async def _release_together(self, acquisitions: list[Acquisition]) -> None:
        await asyncio.gather(*map(self._release_on_close, acquisitions))

    async def _release_on_close(self, acquisition: Acquisition) -> None:
        """Release an acquisition on close, and cancel any acquire request that may still be in flight.

        Otherwise a delayed request could acquire the lock after the store has closed, and nothing would release it.
        """
        if not await self._release(acquisition):
            answer = await self._send_until_answered(acquisition, acquisition.cancellation_request())
            if answer is not None and locks.decode(answer):
                await self._release(acquisition)


all_renewals = PerProcess(Renewals)
renewals = all_renewals.get


def has_acquisitions(backends: Collection[Backend]) -> bool:
    """Whether this process is holding, waiting for or detaching a lock on any of these backends."""
    instance = all_renewals.get_if_created()
    return instance is not None and (
        instance.is_announcing(backends)
        or any(acquisition.options.backend in backends for acquisition in dict(instance.acquisitions))
    )


def give_back_all(
    backends: Collection[Backend] | None,
    caller: Caller | None,
    block_timeout_s: float = BLOCKS_S,
    *,
    timeout_s: float | None = None,
) -> None:
    """Release all locks on `backends` when their store closes, or all of the process's locks if `backends` is None.

    All holders are notified that their locks are lost. If a lock's block is running outside the caller's thread or
    task, the lock is released only if the block ends within `block_timeout_s` seconds. `timeout_s` caps the wait for
    the group.
    """
    if (instance := all_renewals.get_if_created()) is not None:
        instance.give_back_all(
            backends, caller or Caller(), block_timeout_s, math.inf if timeout_s is None else timeout_s
        )


exit_hooks.release_steps.append(partial(give_back_all, None, None))
