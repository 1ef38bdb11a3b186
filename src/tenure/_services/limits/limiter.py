"""`Limiter`: makes a process's rate-limit decisions.

The Raft group has one counter for each *window* (period) of a limit. By default, a request is allowed only after the
group has counted it within the limit. With `exact=False`, it may be allowed *ahead* of the group, meaning that the
process allows it locally and reports it soon afterwards. These invariants hold for each window:

1. A request is allowed only if this sum is within the limit: the last count read from the group, plus everything the
   process has allowed since, plus the request's cost.
2. A process never gets further ahead than its *share*: zero by default, and a tenth of the limit with `exact=False`.
3. Except during an outage, a local refusal is based on a count that is at most `MAX_COUNT_AGE_S` old. If a counter is
   reset, every process soon finds out without being notified.
4. Before refusing a request, a process waits (with a timeout) for the group to count all locally allowed requests.

Callers take no lock, and change shared state only in single atomic steps. A call can be interrupted at any point, or
re-entered from a signal handler; at worst, a request is counted without being allowed. Thread-safe even without a GIL.

A `Window` is this process's view of a limit's current period. A `PendingDecision` is a request that waits for the
group, and is answered by `DirectCounts` or `Sender`.
"""

import contextlib
import math
from typing import cast
lazy from collections.abc import Callable, Generator

from tenure._api.activity import activity_of
from tenure._api.codec import UNDECIDED, LimitShortcut
from tenure._api.reads import recent_state
from tenure._process.background import Overdue, background
from tenure._process.clock import now_s
from tenure._process.forks import this_process
from tenure._services.limits.counters import parse_count
from tenure._services.limits.direct import DirectCounts
from tenure._services.limits.refusals import note_refusal, record_if_refused
from tenure._services.limits.sender import NO_ANSWER_ERROR, Sender, diagnosis_async
from tenure._services.limits.windows import Decision, PendingDecision, Window, check_amounts, make_limit_name
from tenure.errors import Closed, InvalidArgument, Timeout
lazy from tenure._api.backend import Backend
lazy from tenure._api.commands import Key
lazy from tenure._services.limits.windows import Name
lazy from tenure.config import Duration

__all__ = ["Decision", "Limiter", "default_wait_s"]


type Waits[T] = Generator[tuple[PendingDecision, float], None, T]  # yields (question, deadline) pairs

SHARES_PER_LIMIT = 10  # a share is the limit divided by this
MAX_COUNT_AGE_S = 0.5
OUTAGE_S = 2.0  # how long a call without a timeout waits for a silent group
MIN_OUTAGE_TIMEOUT_S = 0.1  # how long any call waits, and how long a full window is checked again before a refusal


class Limiter:
    """Makes one store's rate-limit decisions in this process. Creating a limiter does not start a task.

    Attributes:
        decide_quickly: like `decide_now`, with a compiled fast path for the common case.
        here: `here[0]` is true in the process that created the limiter, and false in a forked child.
    """

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self.here = this_process().here
        self._sender = sender = Sender(backend)
        self._direct = DirectCounts(backend, sender, lambda: max(default_wait_s(backend), MIN_OUTAGE_TIMEOUT_S))
        self._windows = sender.windows
        self._is_used = False
        constants = (SHARES_PER_LIMIT, MAX_COUNT_AGE_S)
        refusals = activity_of(backend).limit_refusals
        shortcut = LimitShortcut(
            sender.windows, sender.unsent, refusals, Decision, constants, self._queue_count, self.decide_now
        )
        self.decide_quickly: Callable[[Key, int, Duration, int, bool, bool | None], Decision | None]
        self.decide_quickly = shortcut.decide_now

    # -------------------------------------------------------------------------------------------------------- fast path

    def decide_now(
        self, key: Key, limit: int, per: Duration, cost: int, sliding: bool, exact: bool | None
    ) -> Decision | None:
        """Allow or refuse a request using only local state. Returns None if the group must decide."""
        if type(limit) is not int or limit < 0 or type(cost) is not int or cost != 1:
            check_amounts(limit, cost)
        name, now = make_limit_name(key, per, sliding), now_s()
        if cost > limit:
            self._check()
            refusal = Window(name, now).refusal(limit, cost, now)  # validates the name before it is reported
            note_refusal(self._backend, name, limit)
            return refusal
        if exact is None:
            if (window := self._windows.get(name)) is None or now >= window.end:
                return None
        elif (decision := self._allow_locally(window := self._window(name, now), limit, cost, now)) is not None:
            return decision
        if window.unconfirmed() <= 0 and is_known_to_be_full(window, limit, cost, now) and self._is_fresh(window, now):
            note_refusal(self._backend, name, limit)
            window.has_refused = True
            return window.refusal(limit, cost, now)
        return None

    def _allow_locally(self, window: Window, limit: int, cost: int, now: float) -> Decision | None:
        confirmed, share = window.confirmed, limit // SHARES_PER_LIMIT or 1
        if cost > share or (decision := window.take(limit, cost, confirmed + share, now)) is None:
            return None
        ahead = window.passed.total - confirmed
        self._queue_count(window, limit, ahead - cost < share // 2 <= ahead)
        return decision

    def _queue_count(self, window: Window, limit: int, is_running_out: bool) -> None:
        """Schedule a locally allowed request to be reported to the group.

        `is_running_out` means that half of the share is used. The count is then sent immediately, so that the answer
        can arrive before the other half runs out.
        """
        if window not in self._sender.unsent:
            is_far_from_limit = window.is_end_known and 0 < window.others + window.confirmed < limit // SHARES_PER_LIMIT
            self._sender.queue(window, is_pressing=not is_far_from_limit)
        if is_running_out:
            self._sender.hurry(window)

    def _window(self, name: Name, now: float) -> Window:
        window = self._windows.get(name)
        if window is not None and now < window.end:
            return window
        self._check()
        return self._sender.begin(Window(name, now), window)

    def _is_fresh(self, window: Window, now: float) -> bool:
        if now - window.seen_at > MAX_COUNT_AGE_S:
            count = self._count_in_replica(window)
            if not count or count < window.others + window.confirmed:
                return False
            window.seen_at = now
        return True

    def _count_in_replica(self, window: Window) -> int | None:
        """Read a window's count from the replica, without waiting.

        Returns None if the replica is missing or too old. Also returns None if the counter is not an
        integer, or if the replica cannot tell whether the counter has expired.
        """
        if (
            self._backend.traits.replica_lag_s > MAX_COUNT_AGE_S
            and recent_state(self._backend, 2 * MAX_COUNT_AGE_S) is None
        ):
            return None
        if (view := self._backend.view()) is None:
            return None
        try:
            value = view.get(window.counters[0], False)
            return None if value is UNDECIDED else parse_count(value)
        except InvalidArgument:  # the counter is corrupt; asking the group will report the error
            return None

    def _check(self) -> None:
        if self._sender.is_closed:
            raise Closed("the store is closed")
        if self._is_used:
            self._backend.check()
        else:
            self._backend.attach()
            self._is_used = True

    # ------------------------------------------------------------------------------------------------------- slow path

    def decide(self, name: Name, limit: int, cost: int, exact: bool | None, timeout_s: float | None) -> Decision:
        """Ask the group about a request that `decide_now` could not decide."""
        began, until = self._span(timeout_s)
        is_direct = exact is None and self._may_have_capacity(name, limit, cost, began)
        if is_direct and (decision := self._direct.count(name, limit, cost, until)) is not None:
            return record_if_refused(decision, self._backend, name, limit)
        return self.wait(self._ask_sender(name, limit, cost, exact, (began, until), timeout_s is not None))

    async def decide_async(
        self, name: Name, limit: int, cost: int, exact: bool | None, timeout_s: float | None
    ) -> Decision:
        """The asyncio version of `decide`."""
        began, until = self._span(timeout_s)
        is_direct = exact is None and self._may_have_capacity(name, limit, cost, began)
        deadline = None if timeout_s is None else until
        if is_direct and (decision := await self._direct.count_async(name, limit, cost, deadline)) is not None:
            return record_if_refused(decision, self._backend, name, limit)
        return await self.wait_async(self._ask_sender(name, limit, cost, exact, (began, until), timeout_s is not None))

    def _span(self, timeout_s: float | None) -> tuple[float, float]:
        """Return the time at which a call begins, and the time until which it waits for a silent group."""
        self._check()
        began = now_s()
        return began, began + max(
            default_wait_s(self._backend) if timeout_s is None else timeout_s, MIN_OUTAGE_TIMEOUT_S
        )

    def _may_have_capacity(self, name: Name, limit: int, cost: int, now: float) -> bool:
        """Whether the process knows no reason to refuse a request, and has no counts to send first."""
        window = self._windows.get(name)
        return window is None or now >= window.end or (window.unconfirmed() <= 0 and window.used(now) + cost <= limit)

    def _ask_sender(
        self, name: Name, limit: int, cost: int, exact: bool | None, span: tuple[float, float], has_deadline: bool
    ) -> Waits[Decision | None]:
        """Have `Sender` decide a request. Returns None on timeout. Pass this generator to `wait` or `wait_async`."""
        while self.here[0]:
            question = PendingDecision(self._window(name, now_s()), limit, cost, has_deadline=has_deadline)
            try:
                outcome = yield from self._await_decision(question, *span)
            finally:
                question.is_open = False
            if isinstance(outcome, Exception):
                raise outcome
            if outcome is not None:
                return record_if_refused(outcome, self._backend, name, limit)
            outcome = self.decide_now(name[0], limit, name[1], cost, name[2], exact)
            if outcome is not None or now_s() >= self._deadline(question, *span):
                return outcome
        return None  # a signal handler forked, and this is the child process

    def _await_decision(
        self, question: PendingDecision, began: float, until: float
    ) -> Waits[Decision | Exception | None]:
        """Wait for the group to answer a question. Returns None if there is no decision yet.

        If the window was full when last read, the request is refused as soon as the group seems unresponsive.
        """
        sender, window, limit, cost = self._sender, question.window, question.limit, question.cost
        silent_since = min(began, sender.silent_since)
        sender.ask(question)
        if is_known_to_be_full(window, limit, cost, began):
            yield question, min(until, silent_since + (OUTAGE_S if window.unconfirmed() > 0 else MIN_OUTAGE_TIMEOUT_S))
            is_undecided = question.is_open or (
                isinstance(question.outcome, Exception) and sender.silent_since == -math.inf
            )
            if is_undecided and is_known_to_be_full(window, limit, cost, now := now_s()):
                return window.refusal(limit, cost, now)
        while question.is_open and self.here[0] and now_s() < (wake_at := self._deadline(question, began, until)):
            yield question, wake_at
        if question.is_open and is_known_to_be_full(window, limit, cost, now := now_s()):
            return window.refusal(limit, cost, now)
        return question.outcome

    def _deadline(self, question: PendingDecision, began: float, until: float) -> float:
        """Return when a call gives up. Without a timeout, each reply renews the wait: a busy group is not down."""
        return until if question.has_deadline else until + max(0.0, self._sender.last_reply_at - began)

    def send_counts(self, names: list[Name], deadline: float | None) -> Waits[bool | None]:
        """Wait until the group has counted all locally allowed requests for these limits. Returns None on timeout."""
        for name in names:
            if (window := self._windows.get(name)) is not None and window.unconfirmed() > 0:
                question = PendingDecision(window, 0, 0, has_deadline=deadline is not None)
                try:
                    self._sender.ask(question)
                    yield question, math.inf if deadline is None else deadline
                    if question.is_open:
                        return None
                finally:
                    question.is_open = False
                if isinstance(question.outcome, Timeout):
                    raise question.outcome
        return True

    def wait[T](self, waits: Waits[T | None]) -> T:
        """Run the generator `waits`, blocking for each question that it yields, and return its result.

        Raises `Timeout` if the result is None.
        """
        result = None
        try:
            while True:
                question, until = next(waits)
                if question.is_open:
                    background().wait_for(question.notifier, question.is_answered, until - now_s())
        except StopIteration as end:
            result = cast("T | None", end.value)
        finally:
            waits.close()
        if result is None:
            raise Timeout(NO_ANSWER_ERROR + self._backend.monitor.diagnosis())
        return result

    async def wait_async[T](self, waits: Waits[T | None]) -> T:
        """The asyncio version of `wait`."""
        result = None
        try:
            while True:
                question, until = next(waits)
                if question.is_open:
                    await background().wait_for_async(question.notifier, question.is_answered, until - now_s())
        except StopIteration as end:
            result = cast("T | None", end.value)
        finally:
            waits.close()
        if result is None:
            raise Timeout(NO_ANSWER_ERROR + await diagnosis_async(self._backend))
        return result

    # --------------------------------------------------------------------------------------------------------- cleanup

    def forget(self, names: list[Name]) -> None:
        """Discard the cached state of limits that this process has reset."""
        for name in names:
            self._windows.pop(name, None)

    def close(self, timeout_s: float) -> None:
        """Send the last counts, waiting up to `timeout_s`. Idempotent."""
        sender = self._sender
        was_closed, sender.is_closed = sender.is_closed, True
        self._windows.clear()
        if self._is_used and not was_closed and self.here[0]:
            with contextlib.suppress(Overdue, RuntimeError):  # if no thread can start, there is nothing to flush
                background().run(sender.close, timeout_s)


def default_wait_s(backend: Backend) -> float:
    """Return how long a call without a timeout waits for a silent group."""
    return min(OUTAGE_S, backend.default_timeout_s)


def is_known_to_be_full(window: Window, limit: int, cost: int, now: float) -> bool:
    return window.used(now) + cost > limit and window.is_end_known and window.seen_at > 0
