"""Reads and updates rate-limit counters, using only commands that older releases also support.

A *window* is one period of a limit, and has a counter in the Raft group. A `Window` is this process's view of it. A
`PendingDecision` is a request that waits for the group's decision.

Each *procedure* is a generator that yields its reads and writes, so the blocking and asyncio APIs can share it. Only
one procedure works on a window at a time.

Incrementing a counter needs no read and never conflicts, but it also counts requests that are then refused. This is
harmless if the window is already full. Where an increment would waste capacity that later requests could use,
`count_by_compare_and_set` reads the counter first and updates it with compare-and-set. Counters are never
decremented, because the decrement could land in the next window.
"""

from functools import partial
from typing import Any
lazy from collections.abc import Callable, Generator

from tenure._api import commands, tracing
from tenure._api.codec import encode
from tenure._api.commands import outcome, seconds_until
from tenure._api.reads import READ_TTL_MS, READ_VALUES, read, read_async
from tenure._process.clock import now_s
from tenure._services.limits.windows import MAX_TOTAL, Decision, PendingDecision, Window, counter_key_and_ttl
from tenure.errors import TenureError
lazy from tenure._api.backend import Backend
lazy from tenure._api.reads import Read
lazy from tenure._services.limits.windows import Name

type Steps[T] = Generator[bytes | tuple[Read, list[bytes]], Any, T]  # yields a write or a read
type Batch = dict[Window, list[PendingDecision]]

SMALL_COST_DIVISOR = 64  # a refused request may still be counted if it costs at most 1/64 of the limit
# Only large, busy rate limits cause this many conflicts. A small limit is exhausted before that can happen.
MAX_CONFLICTS = 12


def run_steps[T](backend: Backend, steps: Steps[T], deadline: float | None, *, is_traced: bool = True) -> T:
    """Send the requests of a procedure, and return its result. With `is_traced`, each write gets a span."""
    send = partial(tracing.send, backend) if is_traced else backend.send
    reply = None
    while True:
        try:
            step = steps.send(reply)
        except StopIteration as end:
            result: T = end.value
            return result
        left_s = seconds_until(deadline)
        reply = outcome(send(step, left_s)) if isinstance(step, bytes) else read(backend, *step, left_s)


async def run_steps_async[T](
    backend: Backend, steps: Steps[T], deadline: float | None, note_reply: Callable[[], None] | None = None
) -> T:
    """The asyncio version of `run_steps`.

    A `Limiter` passes `note_reply`, which is called whenever the group answers. Its writes can serve several callers,
    so they get no spans of their own.
    """
    send = partial(tracing.send_async, backend) if note_reply is None else backend.send_async
    reply = None
    while True:
        try:
            step = steps.send(reply)
        except StopIteration as end:
            result: T = end.value
            return result
        if isinstance(step, bytes):
            reply = outcome(await send(step, seconds_until(deadline)))
        else:
            reply = await read_async(backend, *step, seconds_until(deadline))
        if note_reply is not None:
            note_reply()


# ----------------------------------------------------------------------------------------- procedures for a single call


def count_on_leader(name: Name, limit: int, cost: int) -> Steps[Decision]:
    """Count and decide one request on the leader, without using any locally cached state."""
    if cost == 1 and not name[2]:
        counter, per_ms = counter_key_and_ttl(*name[:2])
        count, left_ms = commands.decode_counter((yield commands.count([(counter, 1, per_ms)]))[0])
        return Decision(count <= limit, max(0, limit - count), 0.0 if count < limit else (left_ms + 1) / 1000)
    window = Window(name, now_s())
    question = PendingDecision(window, limit, cost)
    yield from count_by_compare_and_set(window, [question])
    if isinstance(question.outcome, Exception):
        raise question.outcome
    return window.refusal(limit, cost, now_s()) if question.outcome is None else question.outcome


def peek(name: Name, limit: int, cost: int) -> Steps[Decision]:
    """Read a limit's count, and return the decision that a request would get. Nothing is counted."""
    window = Window(name, now_s())
    yield from refresh_count_and_end(window)
    remaining = limit - window.used(now := now_s())
    return Decision(True, remaining, 0.0) if cost <= remaining else window.refusal(limit, cost, now)


def reset(names: list[Name]) -> Steps[None]:
    """Delete the counters of these limits."""
    yield commands.delete([counter for name in names for counter in Window(name, now_s()).counters])


# ----------------------------------------------------------------------------------- procedures for a process's windows


def is_wasteful(limit: int, cost: int) -> bool:
    """Whether counting a refused request of this cost in a fixed window could take capacity from smaller requests."""
    return cost > 1 and cost * SMALL_COST_DIVISOR > limit


def needs_compare_and_set(question: PendingDecision, now: float) -> bool:
    """Whether a request must be counted by `count_by_compare_and_set` instead of a plain increment.

    An increment also counts a refused request, which can waste capacity that later requests could use.
    """
    window = question.window
    # A sliding window frees capacity continuously, so counting a refused request takes capacity from a later one.
    if window.slides:
        is_large = question.cost * SMALL_COST_DIVISOR > question.limit
        is_stale = not window.seen_at or now - window.seen_at > window.name[1] / 20
        return question.cost > 0 and (is_large or is_stale or window.used(now) * 4 > question.limit * 3)
    return is_wasteful(question.limit, question.cost)


def questions_within_limit(window: Window, questions: list[PendingDecision], now: float) -> list[PendingDecision]:
    """Return the unanswered questions that together fit within the limit, based on the last known count."""
    used, chosen = window.used(now), []
    for question in questions:
        if question.is_open and question.cost and used + question.cost <= question.limit:
            used += question.cost
            chosen.append(question)
    return chosen


def count_batch(batch: Batch) -> Steps[None]:
    """Add to the counters of many windows in one write, and answer the questions that were counted.

    Each counter is increased by the cost of the locally allowed requests that have not been reported yet, plus the cost
    of the questions that fit within the limit.
    """
    asked_at = now_s()
    parts, additions = [], []
    for window, questions in batch.items():
        sent, counted = window.unconfirmed(), questions and questions_within_limit(window, questions, asked_at)
        parts.append((window, sent, counted))
        additions.append((window.counters[0], sent + total_cost(counted) if counted else sent, window.ttl_ms))
        if window.slides:  # also read the previous window's counter, since other processes may report late
            additions.append((window.counters[1], 0, window.ttl_ms // 2))
    answers = iter((yield commands.count(additions)))
    now = now_s()
    for window, sent, counted in parts:
        answer, previous = next(answers), next(answers) if window.slides else (0, 0)
        try:
            count, left_ms = commands.decode_counter(answer)
            window.previous = commands.decode_counter(previous)[0]
        except TenureError as error:  # a client has stored something else under the counter's key
            for question in batch[window]:
                question.answer(error)
        else:
            window.set_end_from_ttl(left_ms, asked_at, now)
            confirm_count(window, count, sent, counted, now)


def count_by_compare_and_set(window: Window, questions: list[PendingDecision]) -> Steps[None]:
    """Read a window's counter, then use compare-and-set to count only the questions that fit within the limit.

    Falls back to `count_batch` if the count is well below the limit, or after `MAX_CONFLICTS` conflicts. Reading
    an existing counter also reveals when the window ends.
    """
    if window.unconfirmed():
        yield from count_batch({window: []})
    for _ in range(MAX_CONFLICTS):
        stored = yield from refresh_count_and_end(window)
        if not (counted := questions_within_limit(window, questions, asked_at := now_s())):
            return
        # Far from the limit: avoid conflicts.
        if not any(needs_compare_and_set(question, asked_at) for question in counted):
            break
        count = parse_count(stored) + total_cost(counted)
        condition = (b"NX", b"PX", b"%d" % window.ttl_ms) if stored is None else (b"IFEQ", stored, b"KEEPTTL")
        if (yield encode((b"SET", window.counters[0], b"%d" % count, *condition))):
            if stored is None:
                window.set_end_from_ttl(window.ttl_ms, asked_at, now_s())
            confirm_count(window, count, 0, counted, now_s())
            return
    yield from count_batch({window: questions})


def refresh_windows(batch: Batch) -> Steps[None]:
    """Read the counters of many windows in one request, and update the windows."""
    values = iter((yield READ_VALUES, [counter for window in batch for counter in window.counters]))
    for window, questions in batch.items():
        stored = [next(values) for _ in window.counters]
        try:
            update_window(window, stored)
        except TenureError as error:
            for question in questions:
                question.answer(error)


def refresh_count_and_end(window: Window) -> Steps[bytes | None]:
    """Refresh a window's count, and fetch its end time if that is unknown. Returns the counter's stored value."""
    stored: list[bytes | None] = yield READ_VALUES, list(window.counters)
    update_window(window, stored)
    if stored[0] is not None and not window.is_end_known:
        asked_at = now_s()
        left_ms = (yield READ_TTL_MS, [window.counters[0]]) or 0
        window.set_end_from_ttl(window.ttl_ms if left_ms < 0 else left_ms, asked_at, now_s())
    return stored[0]


def update_window(window: Window, stored: list[bytes | None]) -> None:
    """Update a window from `stored`, the stored values of its counters."""
    count, now = parse_count(stored[0]), now_s()
    if window.slides:
        window.previous = parse_count(stored[1])
    elif count < window.others + window.confirmed:  # the counter was reset, or has expired
        window.is_end_known = False
    confirm_count(window, count, 0, [], now)


def confirm_count(window: Window, count: int, sent: int, counted: list[PendingDecision], now: float) -> None:
    """Update a window from the group's `count`, and answer the questions in `counted`.

    `count` already includes the cost of those questions. It also includes `sent`, the cost of the locally allowed
    requests that this process has just reported.
    """
    confirmed = window.confirmed + sent
    window.others = count - confirmed - (total_cost(counted) if counted else 0)
    window.confirmed, window.seen_at = confirmed, now
    for question in counted:
        if (decision := window.take(question.limit, question.cost, MAX_TOTAL, now)) is not None:
            window.confirmed += question.cost
        else:
            window.others += question.cost
            decision = window.refusal(question.limit, question.cost, now)
        question.answer(decision)


def refuse_uncounted(batch: Batch) -> None:
    """Refuse the unanswered questions for which a procedure has found no capacity."""
    now = now_s()
    for window, questions in batch.items():
        for question in questions:
            if not question.cost:
                question.answer(None)
            elif question.is_open and window.is_end_known and window.used(now) + question.cost > question.limit:
                question.answer(window.refusal(question.limit, question.cost, now))


def total_cost(questions: list[PendingDecision]) -> int:
    return sum(question.cost for question in questions)


def parse_count(value: bytes | None) -> int:
    """Parse a counter's stored value. A missing key counts as 0, and a non-integer raises `InvalidArgument`."""
    try:
        return 0 if value is None else int(value)
    except ValueError:
        raise commands.refusal("ERR value is not an integer") from None
