"""`Sender`: the task that sends a process's rate-limit counts to the group, and answers waiting callers.

The Raft group has a counter for each *window* (period) of a limit, and a `Window` is this process's view of it. With
`exact=False`, a process may allow some requests, its *share* of the limit, before the group has counted them.

A `PendingDecision` is a request that waits for the group's decision. A *procedure* is a generator of reads and writes,
such as `count_batch`.

The task runs on tenure's background thread, and exists only while there is work. It works in *rounds*: everything that
arrives during one round is batched into the next. Callers submit work with atomic operations on sets and queues.
"""

import asyncio
import collections
import heapq
import itertools
import logging
import math

from tenure._api import problems
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure._process.fork_gate import get_logger
from tenure._process.shielding import in_thread
from tenure._process.signals import is_from_signal_handler
from tenure._services.limits import counters
from tenure.errors import Closed, InvalidArgument, OutcomeUnknown, Timeout
lazy from tenure._api.backend import Backend
lazy from tenure._services.limits.counters import Batch, Steps
lazy from tenure._services.limits.windows import Name, PendingDecision, Window

logger = get_logger("tenure.limits")

SEND_INTERVAL_S = 0.05  # the pause between rounds, unless a caller is waiting or a share is running out
SLOW_SEND_INTERVAL_S = 0.5  # how often to update a counter that is far from its limit
# Above `BUSY_WRITES_PER_S`, the pause between rounds is lengthened, by a factor of at most `MAX_STRETCH`.
BUSY_WRITES_PER_S, MAX_STRETCH = 25, 4
MAX_BATCH_WINDOWS = 500  # the maximum number of windows per round
# The maximum number of windows per round that use `count_by_compare_and_set`, which needs requests for each window.
MAX_COMPARE_AND_SETS = 32
BAD_COUNTER_REASONS = ("not_an_integer", "wrong_type")  # error reasons that affect only a single counter
NO_ANSWER_ERROR = "limit: the group did not answer in time to count this request"


def is_about_one_counter(error: Exception) -> bool:
    return isinstance(error, InvalidArgument) and error.details.get("reason") in BAD_COUNTER_REASONS


async def diagnosis_async(backend: Backend) -> str:
    """Return an error message suffix that explains the group's silence, without blocking the event loop."""
    try:
        return await in_thread(backend.monitor.diagnosis)
    except RuntimeError as error:  # no thread can be started
        if is_from_signal_handler(error):
            raise
        return ""


class Sender:
    """Sends the counts and questions of one `Limiter` to the group.

    Attributes:
        windows: the current window of each limit.
        unsent: the windows with counts that have not been sent yet.
        silent_since: when the sender began waiting for an answer; -inf after a failure, inf if it is not waiting.
        last_reply_at: when the group last answered a request. One round can involve many requests.
    """

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self.windows: dict[Name, Window] = {}
        self.unsent: set[Window] = set()
        self.silent_since = math.inf
        self.last_reply_at = -math.inf
        self.is_closed = False
        self._urgent_windows: set[Window] = set()  # windows to send in the next round
        self._questions: collections.deque[PendingDecision] = collections.deque()
        self._new_windows: collections.deque[Window] = collections.deque()
        self._is_idle = True
        self._has_warned = False
        # Only the background thread uses these:
        self._expiry_heap: list[tuple[float, int, Window]] = []  # a heap of windows, ordered by end time
        self._flushes: list[asyncio.Future[None]] = []
        self._wakeup: asyncio.Event | None = None
        self._task: asyncio.Task[None] | None = None
        self._seen = (-math.inf, 0)  # the last (time, store version) sample, for estimating the write rate

    # ------------------------------------------------------------------------------------------ called from any thread

    def begin(self, window: Window, ended: Window | None) -> Window:
        """Make `window` the current window of its limit in place of `ended`, and return it.

        If another caller installed a window first, return that window instead.
        """
        self._new_windows.append(window)
        if ended is not None:
            self.forget(ended)
        return self.windows.setdefault(window.name, window)

    def forget(self, window: Window) -> None:
        """Remove `window` from `windows`, unless it was already replaced by a newer window."""
        if self.windows.get(window.name) is window:
            removed = self.windows.pop(window.name, window)
            if removed is not window:
                self.windows.setdefault(window.name, removed)

    def queue(self, window: Window, *, is_pressing: bool) -> None:
        """Queue a window's counts: for the next round if `is_pressing`, else within `SLOW_SEND_INTERVAL_S`."""
        if self._is_idle:  # start the task before queueing too, in case the caller is interrupted partway
            background().post(self._start)
        self.unsent.add(window)
        if is_pressing:
            self._urgent_windows.add(window)
        if self._is_idle:
            background().post(self._start)

    def hurry(self, window: Window) -> None:
        """Wake the task to send the counts for `window` immediately."""
        self._urgent_windows.add(window)
        background().post(self._wake)

    def ask(self, question: PendingDecision) -> None:
        """Queue a question for the next round, and wake the task."""
        self._questions.append(question)
        background().post(self._wake)

    def adopt(self, window: Window) -> None:
        """Make a window that a caller has found to be full the current one, so that refusals need no write."""
        self.begin(window, self.windows.get(window.name))
        if len(self._new_windows) >= MAX_BATCH_WINDOWS and self._is_idle:  # only the task drops expired windows
            background().post(self._start)

    def report_failure(self, error: Exception) -> Exception:
        """Report that counting has failed with `error`, and return the error for the callers."""
        if not self.is_closed and not isinstance(error, Closed) and not is_about_one_counter(error):
            message = f"cannot update the rate-limit counters: {error}"
            problems.report(self._backend, "limits_uncounted", b"", message, lasting=False)
            if not self._has_warned:
                self._has_warned = True
                problems.log(logger, logging.WARNING, "%s", message)
        return Timeout(f"{NO_ANSWER_ERROR}: {error}") if isinstance(error, Timeout | OutcomeUnknown) else error

    def report_success(self) -> None:
        """Log that counting works again, if a failure was logged."""
        if self._has_warned:
            self._has_warned = False
            problems.resolve(self._backend, "limits_uncounted", b"")
            problems.log(logger, logging.INFO, "rate-limit counts are reaching the group again")

    # ------------------------------------------------------------------------------------------- the background thread

    async def close(self) -> None:
        """Send the last counts.

        Cancelling this coroutine discards any counts that are still unsent.
        """
        try:
            await self._send_everything()
        finally:
            self._abandon_pending()
            if self._task is not None:
                self._task.cancel()

    def _start(self) -> None:
        if self._task is None:
            self._is_idle = False
            self._wakeup = asyncio.Event()
            self._task = background().spawn(self._run(self._wakeup))

    def _wake(self) -> None:
        self._start()
        if self._wakeup is not None:
            self._wakeup.set()

    async def _send_everything(self) -> None:
        flushed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._flushes.append(flushed)
        self._wake()
        await flushed

    def _has_work(self) -> bool:
        return bool(self.unsent or self._urgent_windows or self._questions or self._flushes)

    async def _run(self, wakeup: asyncio.Event) -> None:
        try:
            await problems.supervise(self._backend, "sending the counts of rate limits", lambda: self._send(wakeup))
        finally:
            self._task, self._is_idle, self.silent_since = None, True, math.inf
            if self.is_closed:
                self._abandon_pending()

    async def _send(self, wakeup: asyncio.Event) -> None:
        all_at = now_s() + SLOW_SEND_INTERVAL_S
        while True:
            wakeup.clear()
            if self._flushes:
                await self._flush()
            if now_s() >= all_at:
                self._urgent_windows.update(self.unsent)
                all_at = now_s() + SLOW_SEND_INTERVAL_S
            batch = self._next_batch()
            has_more_to_forget = self._drop_expired_windows()
            if batch and not await self._round(batch):
                await asyncio.sleep(SEND_INTERVAL_S)
            elif has_more_to_forget or len(batch) >= MAX_BATCH_WINDOWS or self._questions:
                await asyncio.sleep(0)
            else:
                timer = asyncio.get_running_loop().call_later(self._pause_s(), wakeup.set)
                await wakeup.wait()
                timer.cancel()
            # Set before checking for work, so that a concurrent caller's work is not missed.
            self._is_idle = True
            if not has_more_to_forget and not self._has_work():
                return
            self._is_idle = False

    def _pause_s(self) -> float:
        """Return the pause before the next round.

        On backends where each write adds load on all processes (those that set `write_pause_s`), the pause grows with
        the store's write rate.
        """
        if not (min_pause_s := self._backend.traits.write_pause_s) or (view := self._backend.view()) is None:
            return SEND_INTERVAL_S
        (sampled_at, sampled_version), self._seen = self._seen, (now_s(), view.version)
        writes_a_second = (self._seen[1] - sampled_version) / max(self._seen[0] - sampled_at, min_pause_s)
        return min_pause_s * min(max(1, writes_a_second / BUSY_WRITES_PER_S), MAX_STRETCH)

    async def _flush(self) -> None:
        flushes = self._flushes.copy()
        is_sent, windows = True, iter(self.unsent.copy())
        while is_sent and (chunk := list(itertools.islice(windows, MAX_BATCH_WINDOWS))):
            is_sent = await self._round({window: [] for window in chunk})
        for flushed in flushes:
            if not flushed.done():
                flushed.set_result(None)
        del self._flushes[: len(flushes)]

    def _next_batch(self) -> Batch:
        batch: Batch = {}
        careful: set[Window] = set()
        now = now_s()
        while self._questions and len(batch) < MAX_BATCH_WINDOWS // 2 and len(careful) < MAX_COMPARE_AND_SETS:
            question = self._questions.popleft()
            if self.is_closed:
                question.answer(Closed("the store is closed"))
            elif question.is_open:
                batch.setdefault(question.window, []).append(question)
                if counters.needs_compare_and_set(question, now):
                    careful.add(question.window)
        while self._urgent_windows and len(batch) < MAX_BATCH_WINDOWS:
            batch.setdefault(self._urgent_windows.pop(), [])
        return batch

    async def _round(self, batch: Batch) -> bool:
        """Send the counts and questions of one batch. Returns whether the group answered every request."""
        self.unsent.difference_update(batch)  # done first, so that a request arriving now requeues its window
        if not (jobs := self._plan(batch)):
            return True
        self.silent_since = min(self.silent_since, now_s())
        try:
            if len(jobs) == 1:
                is_answered = await self._run_steps(*jobs[0])
            else:
                is_answered = all(await asyncio.gather(*itertools.starmap(self._run_steps, jobs)))
        finally:
            self._questions.extendleft(
                [question for questions in batch.values() for question in reversed(questions) if question.is_open]
            )
        self.silent_since = math.inf if is_answered else -math.inf
        if is_answered:
            self.report_success()
        return is_answered

    def _plan(self, batch: Batch) -> list[tuple[Batch, Steps[None]]]:
        """Choose the cheapest procedure for each window. Returns a list of (windows, procedure) pairs."""
        now = now_s()
        together: Batch = {}
        looks: Batch = {}
        jobs = []
        for window, questions in batch.items():
            if window.end <= now and (window.seen_at or window.slides or not questions):
                for question in questions:
                    question.answer(None)
                # Once a fixed window ends, drop its unsent counts, or they would be added to the next window.
                if window.slides and window.unconfirmed():
                    together[window] = []
            elif not questions:
                if window.unconfirmed():
                    together[window] = questions
            elif any(counters.needs_compare_and_set(question, now) for question in questions):
                jobs.append(({window: questions}, counters.count_by_compare_and_set(window, questions)))
            elif window.unconfirmed() or counters.questions_within_limit(window, questions, now):
                together[window] = questions
            elif window.is_end_known:
                looks[window] = questions
            else:
                jobs.append(({window: questions}, counters.count_by_compare_and_set(window, questions)))
        if together:
            jobs.append((together, counters.count_batch(together)))
        if looks:
            jobs.append((looks, counters.refresh_windows(looks)))
        return jobs

    async def _run_steps(self, batch: Batch, steps: Steps[None]) -> bool:
        try:
            await counters.run_steps_async(self._backend, steps, None, self._note_reply)
        except Exception as error:  # noqa: BLE001 - passed on to the callers
            return self._fail(batch, error)
        counters.refuse_uncounted(batch)
        return True

    def _note_reply(self) -> None:
        self.silent_since = self.last_reply_at = now_s()

    def _fail(self, batch: Batch, error: Exception) -> bool:
        """Handle a failed procedure: pass `error` to the callers, and keep the counts for the next write.

        If the write's outcome is unknown, the counts may be added twice, which only makes the limit stricter. Returns
        True if the failure was caused by a non-integer counter, which means that the group did respond.
        """
        questions = [question for asked in batch.values() for question in asked]
        if is_about_one_counter(error):
            for question in questions:
                question.answer(error)
            return True
        error = self.report_failure(error)
        self.silent_since = -math.inf
        # Report a timeout only to callers that have no deadline. The others keep waiting.
        if isinstance(error, Timeout):
            questions = [waiter for waiter in (*questions, *self._questions.copy()) if not waiter.has_deadline]
        for question in questions:
            question.answer(error)
        self.unsent.update([window for window in batch if window.unconfirmed()])
        self._urgent_windows.update(batch)
        if isinstance(error, Closed):
            self._abandon_pending()
        return False

    def _abandon_pending(self) -> None:
        self.unsent.clear()
        self._urgent_windows.clear()
        while self._questions:
            self._questions.popleft().answer(Closed("the store is closed"))

    def _drop_expired_windows(self) -> bool:
        """Drop expired windows, in batches so that other tasks do not stall. Returns whether more may remain."""
        for _ in range(min(len(self._new_windows), 2 * MAX_BATCH_WINDOWS)):
            window = self._new_windows.popleft()
            heapq.heappush(self._expiry_heap, (window.end, id(window), window))
        now = now_s()
        for _ in range(2 * MAX_BATCH_WINDOWS):
            if not self._expiry_heap or self._expiry_heap[0][0] > now:
                return len(self._new_windows) > MAX_BATCH_WINDOWS
            window = heapq.heappop(self._expiry_heap)[2]
            if window.end > now:
                heapq.heappush(self._expiry_heap, (window.end, id(window), window))
            else:
                self.forget(window)
        return True
