"""Rate limits: requests are counted in this process, and a thread adds them to the group's counters.

The group has one counter for each limit. The counter's TTL is the window, so no wall clock is involved. A process lets
a request pass without asking while both of these hold:

    unconfirmed < max(1, limit // SHARES)
    count + unconfirmed < limit

`count` is the last value of the counter that the process saw. `unconfirmed` is the number of requests that it let pass
since. It refuses once `count >= limit`, and otherwise waits for the counter's next value. When the counter reaches the
limit, each process can therefore be at most one share ahead of it. Any thread.
"""

from __future__ import annotations

import asyncio
import functools
import heapq
import logging
import math
import threading
from concurrent import futures
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from tenure._api import commands
from tenure._api.codec import LimitShortcut
from tenure._compat.pickles import pickled_as_part_of
from tenure._process.clock import now_s
from tenure._process.forks import this_process
from tenure.errors import Closed, InvalidArgument, OutcomeUnknown, TenureError, Timeout

if TYPE_CHECKING:
    from collections.abc import Callable

    from tenure._api.backend import Backend
    from tenure._api.commands import Key

__all__ = ["Decision", "Limiter", "exact_decision", "exact_request"]

logger = logging.getLogger("tenure.limits")

SHARES = 10  # a process may be ahead of the group by the limit divided by this
PAUSE_S = 0.05  # between two writes, unless a share is running out
LONG_PAUSE_S = 0.5  # between two writes of a counter that is far from its limit
IDLE_S = 10.0  # without requests, after which the thread ends
BATCH = 500  # counters in one write
MAX_KEY_BYTES = 1000  # keys come from clients, and one huge key must not fail the write of a whole batch
NO_ANSWER = "limit: this process has used its share, and the group did not confirm the count in time"

Name: TypeAlias = "tuple[bytes, float]"  # the key, and the length of the window


@pickled_as_part_of("tenure.coordinator")
class Decision(NamedTuple):
    """The answer of `store.limit`. It is true if the request may pass.

    Attributes:
        allowed: whether the request may pass.
        remaining: how many more may pass in this window, as far as this process knows.
        retry_after: seconds until the next one may pass; 0 while some remain.
    """

    allowed: bool
    remaining: int
    retry_after: float

    def __bool__(self) -> bool:
        return self.allowed


new_tuple = tuple.__new__  # saves the Python frame of `Decision(...)`, which every request would pay for


def check_limit(limit: object) -> None:
    """Refuse a limit that is not a number of requests."""
    if isinstance(limit, bool) or not isinstance(limit, int) or limit < 0:
        raise InvalidArgument(f"limit: expected a whole number, 0 or more, not {limit!r}", field="limit")


@functools.lru_cache(64)
def window_ms(per: int) -> int:
    """A checked `per` in milliseconds. A program has few of them, and each new key needs one."""
    return commands.duration_ms("per", per)


def counter_of(key: bytes, per: float) -> tuple[bytes, int]:
    """The key of a limit's counter, and the length of its window in milliseconds."""
    if len(key) > MAX_KEY_BYTES:
        raise InvalidArgument(f"key: the key of a limit has at most {MAX_KEY_BYTES} bytes", field="key")
    per_ms = window_ms(per) if type(per) is int else commands.duration_ms("per", per)
    return b"tenure:limit:%d:%b" % (per_ms, key), per_ms


def exact_request(key: Key, limit: int, per: float) -> bytes:
    """The write that counts one request at the leader."""
    check_limit(limit)
    counter, per_ms = counter_of(commands.key_bytes(key), per)
    return commands.count([(counter, 1, per_ms)])


def exact_decision(answers: list[Any], limit: int) -> Decision:
    """What the answer to `exact_request` means."""
    count, left_ms = commands.counted(answers[0])
    return Decision(count <= limit, max(0, limit - count), 0.0 if count < limit else (left_ms + 1) / 1000)


class Window:
    """What this process knows of one limit until the window ends."""

    __slots__ = ("count", "counter", "end", "end_is_promised", "per_ms", "share", "unconfirmed", "update")

    def __init__(self, name: Name, now: float) -> None:
        self.counter, self.per_ms = counter_of(*name)
        self.end = now + name[1]  # a guess until the group answers
        self.end_is_promised = False  # to a caller that was refused
        self.count = 0
        self.share = 0
        self.unconfirmed = 0
        self.update: futures.Future[Exception | None] | None = None  # exists while callers wait for the count

    def confirm(self, sent: int, count: int, left_ms: int, now: float) -> None:
        """Take in the group's answer to a write of `sent` requests."""
        self.unconfirmed -= sent
        if self.end_is_promised:
            self.count = max(self.count, count)
        else:
            self.count = count
            self.end = now + (left_ms + 1) / 1000  # the group rounds its time down

    def wake(self, error: Exception | None) -> None:
        """Let the waiting callers decide again."""
        if self.update is not None:
            self.update.set_result(error)
            self.update = None


class Limiter:
    """The limits of one store in one process.

    Attributes:
        decide_quickly: `decide_now`, with its usual case in compiled code.
        here: the mark of the process whose requests it counts.
    """

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self.here = this_process().here
        self._lock = threading.Lock()
        self._windows: dict[Name, Window] = {}
        self._ends: list[tuple[float, Name]] = []  # a heap with one entry for each name in `_windows`
        self._unsent: set[Window] = set()
        self._unhurried: set[Window] = set()  # unsent, too, but the group's count is below a tenth of the limit
        self._has_work = threading.Event()
        self._is_urgent = threading.Event()
        self._thread: threading.Thread | None = None
        self._closed = False
        self._failing = False
        shortcut = LimitShortcut(self._windows, self._lock, now_s, Decision, SHARES, self.decide_now)
        self.decide_quickly: Callable[[Key, int, float], Decision | None] = shortcut.decide_now

    # ----------------------------------------------------------------------------------------------------- callers

    def decide_now(self, key: Key, limit: int, per: float) -> Decision | None:
        """Decide from memory. Returns None if that needs a newer count."""
        if type(limit) is not int or limit < 0:
            check_limit(limit)
        if type(per) is not int and type(per) is not float:
            commands.duration_ms("per", per)
        # Many requests run this, so most keys do without a call of `key_bytes`.
        name = (key.encode() if type(key) is str and key.isascii() else commands.key_bytes(key), per)
        with self._lock:
            now = now_s()
            window = self._windows.get(name)
            if window is None or window.end <= now:
                window = self._begin(name, now)
            if window.count >= limit:
                window.end_is_promised = True
                return new_tuple(Decision, (False, 0, window.end - now))
            ahead, share = window.unconfirmed + 1, limit // SHARES or 1
            remaining = limit - window.count - ahead
            if ahead > share or remaining < 0:
                return None
            if ahead == 1:
                window.share = share
                self._queue(window)
            elif ahead == share // 2:  # send early, so that the answer is here before the share is used up
                self._hurry(window)
            window.unconfirmed = ahead
            return new_tuple(Decision, (True, remaining, 0.0 if remaining else window.end - now))

    def decide(self, key: Key, limit: int, per: float, timeout_s: float | None) -> Decision:
        """Wait for newer counts until the request can be decided."""
        deadline = commands.deadline_of(timeout_s)
        while (decision := self.decide_now(key, limit, per)) is None:
            if (update := self._next_update(key, per)) is not None:
                if not futures.wait([update], wait_s(deadline)).done:
                    raise Timeout(NO_ANSWER + self._backend.diagnosis())
                raise_if_failed(update.result(), deadline)
        return decision

    async def decide_async(self, key: Key, limit: int, per: float, timeout_s: float | None) -> Decision:
        """`decide` for asyncio."""
        deadline = commands.deadline_of(timeout_s)
        while (decision := self.decide_now(key, limit, per)) is None:
            if (update := self._next_update(key, per)) is not None:
                try:
                    async with asyncio.timeout(wait_s(deadline)):
                        await asyncio.wrap_future(update)
                except TimeoutError:
                    raise Timeout(NO_ANSWER + await asyncio.to_thread(self._backend.diagnosis)) from None
                raise_if_failed(update.result(), deadline)
        return decision

    def close(self, timeout_s: float) -> None:
        """Send the last counts and end the thread."""
        with self._lock:
            self._closed = True
            self._windows.clear()
            self._has_work.set()
            self._is_urgent.set()
            thread = self._thread
        if thread is not None:
            thread.join(timeout_s)

    def _next_update(self, key: Key, per: float) -> futures.Future[Exception | None] | None:
        """What to wait for. Returns None if the count has arrived meanwhile."""
        with self._lock:
            window = self._windows.get((commands.key_bytes(key), per))
            if window is None or not window.unconfirmed or window.end <= now_s():
                return None
            if window.update is None:
                window.update = futures.Future()
                window.update.set_running_or_notify_cancel()  # a cancelled caller must not cancel it for the others
            self._hurry(window)
            return window.update

    def _begin(self, name: Name, now: float) -> Window:
        if self._closed:
            raise Closed("the store is closed")
        self._backend.check()
        window = Window(name, now)
        if name not in self._windows:
            if self._ends and self._ends[0][0] <= now:
                self._forget_some(now)
            heapq.heappush(self._ends, (window.end, name))
        self._windows[name] = window
        return window

    def _forget_some(self, now: float) -> None:
        """Drop ended windows faster than new ones come, without a pause for all of them."""
        for _ in range(4):
            if not self._ends or self._ends[0][0] > now:
                return
            _, name = heapq.heappop(self._ends)
            if (end := self._windows[name].end) > now:
                heapq.heappush(self._ends, (end, name))
            else:
                del self._windows[name]

    def _queue(self, window: Window) -> None:
        if self._thread is None:
            thread = threading.Thread(target=self._run, name="tenure-limits", daemon=True)
            thread.start()
            self._thread = thread
        queue = self._unhurried if 0 < window.count < window.share else self._unsent
        if not queue:
            self._has_work.set()
        queue.add(window)

    def _hurry(self, window: Window) -> None:
        self._queue(window)
        self._unsent.add(window)
        self._has_work.set()
        self._is_urgent.set()

    # -------------------------------------------------------------------------------------------------- the thread

    def _run(self) -> None:
        unhurried_at = 0.0
        while True:
            if not self._closed and not self._unhurried:
                self._has_work.wait(IDLE_S)
            if not self.here[0]:  # under gevent, a thread survives a fork
                return
            with self._lock:
                if self._closed or now_s() >= unhurried_at:
                    self._unsent |= self._unhurried
                    self._unhurried, unhurried_at = set(), now_s() + LONG_PAUSE_S
                windows, self._unsent = list(self._unsent), set()
                self._has_work.clear()
                self._is_urgent.clear()
                if not windows and not self._unhurried:
                    self._thread = None
                    return
            self._send_all(windows)
            if not self._closed:
                self._is_urgent.wait(PAUSE_S)

    def _send_all(self, windows: list[Window]) -> None:
        windows.sort(key=lambda window: window.update is None)  # those with waiting callers go first
        for first in range(0, len(windows), BATCH):
            try:
                self._send(windows[first : first + BATCH])
            except Exception as error:  # noqa: BLE001 - callers would wait for ever if the thread ended
                self._fail(windows[first:], error)
                return

    def _send(self, windows: list[Window]) -> None:
        with self._lock:
            now, sent = now_s(), {}
            for window in windows:
                if window.unconfirmed and window.end > now:
                    sent[window] = window.unconfirmed
                else:  # requests of an ended window must not count against the next one
                    window.wake(None)
        if not sent:
            return
        request = commands.count([(one.counter, number, one.per_ms) for one, number in sent.items()])
        answers = commands.outcome(self._backend.send(request, None))
        self._failing = False
        with self._lock:
            now = now_s()
            for (window, number), answer in zip(sent.items(), answers, strict=True):
                try:
                    window.confirm(number, *commands.counted(answer), now)
                except TenureError as error:  # a client has stored something else under the counter's key
                    window.wake(error)
                    continue
                if window.update is not None:
                    window.wake(None)
                if window.unconfirmed:
                    self._queue(window)

    def _fail(self, windows: list[Window], error: Exception) -> None:
        """Keep the counts for the next write. After an unknown outcome, that errs on the side of refusing."""
        is_final = self._closed or isinstance(error, Closed)
        if not self._failing and not is_final:
            logger.warning("rate limits cannot be counted in the group: %s", error)
        self._failing = True
        with self._lock:
            for window in windows:
                window.wake(error)
                if not is_final:
                    self._queue(window)


def wait_s(deadline: float | None) -> float | None:
    """The time until `deadline`, in the form that waits accept."""
    return None if deadline == math.inf else commands.left_of(deadline)


def raise_if_failed(error: Exception | None, deadline: float | None) -> None:
    """Raise if a caller should not go on waiting. Without a deadline, it waits as long as one write does."""
    if isinstance(error, Timeout | OutcomeUnknown):
        if deadline is None:
            raise Timeout(f"{NO_ANSWER}: {error}") from error
    elif error is not None:
        raise error
