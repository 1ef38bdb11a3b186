"""Pending requests to a PostgreSQL store (`Call`), and the queue that holds them (`PendingCalls`).

The process's `Instance` serves calls on the background thread, one SQL statement at a time. Writes append a row to the
log table, and reads use the local copy of the store. A *fence* is a call that only waits until that copy is up to date.
Rule numbers refer to docs/internals/design/0020-postgresql.md.
"""

import math
import os
lazy from collections.abc import Callable

from tenure._api.backend import UNKNOWN_OUTCOME_HINT
from tenure._postgresql.requests import parse_lock_request
from tenure._postgresql.rows import Status
from tenure._process.clock import now_s
from tenure._services.locks.restores import FAILOVER_PAUSE_ERROR
from tenure._store import locks
from tenure.errors import InvalidArgument, OutcomeUnknown, Refused, Timeout, TooLarge
lazy from tenure._postgresql.rows import Answer
lazy from tenure.errors import TenureError

MAX_VALUE_BYTES = 32 << 20  # the same limit as in a Raft store
MAX_REQUEST_BYTES = MAX_VALUE_BYTES + (60 << 10)
BATCH_CALLS, BATCH_BYTES = 500, 1 << 19
CANCEL_TIMEOUT_S = 5.0  # how long an instance keeps trying to cancel an abandoned request
SENT, WITHDRAWN = "sent", "withdrawn"
MAX_PERMITS_PER_ROW = 32  # each request in a batch is evaluated for every row, also while it waits


def new_id() -> int:
    """Return a random 63-bit id. It comes from the operating system, so forked processes get different ones."""
    return int.from_bytes(os.urandom(8)) >> 1


def too_large_error(size: int) -> TooLarge:
    """Return the error for a request of `size` bytes, which exceeds the limit."""
    message = f"the request ({size} bytes) or the data it would write exceeds the limit of {MAX_VALUE_BYTES} bytes"
    return TooLarge(message, size_bytes=size, limit_bytes=MAX_VALUE_BYTES)


def timeout_error(diagnosis: str, *, is_sent: bool) -> TenureError:
    """Return the error for a call that timed out: `OutcomeUnknown` if it was sent, else `Timeout`."""
    if is_sent:
        return OutcomeUnknown(f"the request timed out after it was sent: {UNKNOWN_OUTCOME_HINT}{diagnosis}")
    return Timeout(f"the deadline passed, and the call had no effect{diagnosis}")


class Call:
    """One request and its progress.

    The caller's thread creates the call, may withdraw it, and reads its outcome. Everything else happens on the
    background thread.

    Attributes:
        request: the encoded request; empty for a fence.
        is_read: whether the request is read-only. A read appends a row only if it encounters an expired key.
        leases: a bit mask that selects the `read_mostly` key prefixes to request read leases for.
        outcome: the store's answer, or the error; None while the call is pending.
        is_fenced: whether a statement sent after the call began has read the log to the end.
        is_in_doubt: whether the request's outcome may be in log rows that are no longer available.
        due_at: when the next statement should be sent for this call.
        abandoned_at: when the caller stopped waiting.
        held_since_row: the number of the row at which the write began to wait for a turn; None if it never has.
    """

    __slots__ = (
        "_send_state",
        "_wake",
        "abandoned_at",
        "arrived_ms",
        "began",
        "due_at",
        "has_lost",
        "held_since_row",
        "id",
        "is_fenced",
        "is_in_doubt",
        "is_read",
        "leases",
        "lock",
        "lock_deadline",
        "outcome",
        "posted_at",
        "request",
        "waits_since",
    )  # fmt: skip

    def __init__(self, request: bytes, wake: Callable[[], object], *, is_read: bool, leases: int = 0) -> None:
        self.request, self._wake, self.is_read, self.leases = request, wake, is_read, leases
        self.id = new_id() if request else 0
        self.began = now_s()
        self.lock = lock = parse_lock_request(request)
        is_taking = lock is not None and lock.kind == locks.ACQUIRE
        self.lock_deadline = self.began + lock.timeout_ms / 1000 if lock is not None and is_taking else 0.0
        self.outcome: bytes | TenureError | None = None
        self.is_fenced = self.is_in_doubt = self.has_lost = False
        self.due_at = 0.0
        self.abandoned_at = self.waits_since = math.inf
        self.posted_at = -math.inf
        self.arrived_ms = 1 << 62
        self.held_since_row: int | None = None
        self._send_state: dict[None, str] = {}  # SENT or WITHDRAWN; one atomic `setdefault` decides the race

    def is_over(self) -> bool:
        """Whether the call has an outcome."""
        return self.outcome is not None

    def withdraw(self) -> bool:
        """Prevent the request from being sent. Returns False if it may already have reached the database."""
        return self._send_state.setdefault(None, WITHDRAWN) is WITHDRAWN

    def mark_sent(self) -> bool:
        """Record that the request is about to be sent. Returns False if the caller has withdrawn it."""
        return self._send_state.setdefault(None, SENT) is SENT

    def mark_unsent(self) -> None:
        """Undo `mark_sent`. Only valid if the request has left no trace in the database."""
        self._send_state.clear()

    @property
    def is_sent(self) -> bool:
        """Whether the request may have reached the database. If so, its outcome must come from the log (rule 6)."""
        return self._send_state.get(None) is SENT

    @property
    def is_abandoned(self) -> bool:
        """Whether the caller has abandoned the request. The cancellation may still be in progress."""
        return self.abandoned_at != math.inf

    def end(self, outcome: bytes | TenureError) -> None:
        """Set the outcome and wake the caller."""
        self.outcome = outcome
        self._wake()

    def late(self, diagnosis: str) -> TenureError:
        """Return the timeout error for this call, with `diagnosis` appended to the message."""
        return timeout_error(diagnosis, is_sent=self.is_sent and not self.is_over())

    def error_for(self, status: int) -> TenureError:
        """Return the error for an answer whose `Status` is not DONE."""
        if self.is_in_doubt:
            return OutcomeUnknown(
                "the request's result is unknown because part of the log is no longer available: "
                f"{UNKNOWN_OUTCOME_HINT}"
            )
        if status == Status.TOO_LARGE:
            return too_large_error(len(self.request))
        if status == Status.MALFORMED:
            return InvalidArgument("the request is malformed or not supported")
        if status == Status.NO_MEMORY:
            return Refused("an instance ran out of memory while executing the request: add memory, or delete keys")
        return Timeout(FAILOVER_PAUSE_ERROR) if status == Status.PAUSED else timeout_error("", is_sent=False)


class PendingCalls:
    """The pending calls of one instance. Background thread only.

    Attributes:
        reads: the reads and fences, which wait until the copy is up to date.
        writes: all other calls, keyed by id, in order of arrival.
    """

    def __init__(self) -> None:
        self.reads: dict[Call, None] = {}
        self.writes: dict[int, Call] = {}

    def add(self, call: Call) -> None:
        """Queue a new call."""
        if call.is_read:
            self.reads[call] = None
        else:
            self.writes[call.id] = call

    def end(self, call: Call, outcome: bytes | TenureError) -> None:
        """Remove a call from the queue, set its outcome, and wake its caller."""
        self.reads.pop(call, None)
        self.writes.pop(call.id, None)
        call.end(outcome)

    def answer(self, call: Call, answer: Answer) -> None:
        """Complete a call with the answer's value, or with an error if the request failed."""
        self.end(call, answer.value if answer.status == Status.DONE else call.error_for(answer.status))

    def forsake(self, call: Call) -> None:
        """Record that the caller has given up.

        If the request has not been sent, the call ends immediately. Otherwise the next row cancels it.
        """
        call.abandoned_at, call.due_at = min(call.abandoned_at, now_s()), 0.0
        if not call.is_sent and not call.is_over():
            self.end(call, call.late(""))

    def front(self) -> tuple[list[Call], float]:
        """Return the batch of writes for the next row, and the time at which the next statement is due.

        The batch includes only the first waiter for each lock, and the first few for each semaphore. As a side effect,
        this drops abandoned calls that were never sent, or that could not be cancelled within `CANCEL_TIMEOUT_S`.
        """
        now, due_at = now_s(), 0.0 if self.reads else math.inf
        chosen: list[Call] = []
        size, places = 0, dict[int, int]()  # how many more waiters the batch may include, by topic
        for call in list(self.writes.values()):
            if call.is_abandoned:
                if not call.is_sent or now > call.abandoned_at + CANCEL_TIMEOUT_S:
                    self.end(call, call.late(""))
                    continue
            elif call.lock is not None and now < call.lock_deadline:
                if (left := places.get(call.lock.topic)) == 0:
                    due_at = min(due_at, call.lock_deadline)
                    continue
                places[call.lock.topic] = (left or min(call.lock.size or 1, MAX_PERMITS_PER_ROW)) - 1
            if call.due_at > now or (len(chosen) < BATCH_CALLS and size < BATCH_BYTES):
                chosen.append(call)
                size += len(call.request) if call.due_at <= now else 0
            due_at = min(due_at, call.due_at)
        return chosen, due_at
