"""The engine for asyncio: the same calls, awaited.

Each event loop that uses an engine has one completion inbox. The host puts finished submissions there and signals a
descriptor, and the loop delivers them in a batch. The inbox's capacity bounds the outstanding submissions, so a
completion always fits.

After a cancellation or timeout, a submission that has started continues, but its caller does not learn the outcome. One
that has not started never will. A read under the lease never suspends.

The calls of a loop share one timer, which is set for the earliest deadline. A call that ends in time leaves it alone.

They also share wakeups of the host. A host that is woken for each call takes it and sleeps again, and each wakeup costs
more than the rest of the call. So only a lone call wakes the host at once. Beside calls in progress, the wakeup follows
the tasks that are ready to run. If those block the loop, the host's next tick finds the call.

An `AsyncEngine` may be used from any number of event loops. Only a loop's own thread touches that loop's state.
"""

from __future__ import annotations

import asyncio
import heapq
import itertools
import math
import time
from typing import TYPE_CHECKING, Any

from tenure._docstrings import complete_docstrings
from tenure._host.python.completions import CompletionInbox
from tenure._host.python.host_core import DELIVER, PROPOSE, READ, STEP_DOWN, TRANSFER
from tenure._process.mutex import new_mutex
from tenure.engine._runtime.outcome import OK, Call, given_up, is_transient, timed_out
from tenure.engine._runtime.submissions import ONCE, REPEATABLE
from tenure.engine.protocol import Engine, ProposalResult
from tenure.errors import Closed, Overloaded, Timeout

if TYPE_CHECKING:
    from tenure._host.python.completions import SubmissionHandle
    from tenure.config import Duration
    from tenure.engine._runtime.outcome import Outcome
    from tenure.engine._runtime.submissions import Submissions

__all__ = ["AsyncEngine"]

WRITE = Call.WRITE
WAKE_EVERY = 32  # calls, so that the host works beside a long run of them


class LoopInbox:
    """The completions and the deadlines of one event loop. Use only from that loop's thread."""

    def __init__(self, loop: asyncio.AbstractEventLoop, calls: Submissions) -> None:
        """`calls` is not kept, since the loop would then keep an unreferenced engine open."""
        self.loop = loop
        self._diagnosis = calls.diagnosis
        self._wake_host = calls.wake
        self._will_wake = False
        self._inbox = CompletionInbox()
        self._capacity = self._inbox.capacity
        # By tag, in the order of the tags. A call stays until its completion arrives, even if the caller gives up. That
        # bounds the inbox.
        self._pending: dict[int, tuple[asyncio.Future[Outcome], SubmissionHandle, Call, float]] = {}
        # A heap of deadlines with their tags. It gets only the calls that are pending when the timer fires.
        self._deadlines: list[tuple[float, int]] = []
        self._last_in_heap = 0
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due = math.inf
        self._finished: list[tuple[int, Outcome]] = []
        self._tags = itertools.count(1)
        self._retiring = False
        self._reading = True
        loop.add_reader(self._inbox.fileno(), self._drain)

    def submit(
        self, calls: Submissions, call: Call, kind: int, data: bytes | None, argument: int, timeout_s: float
    ) -> tuple[asyncio.Future[Outcome], SubmissionHandle]:
        """Return the future of the outcome, and the handle that a cancelled caller must give up.

        At the deadline, the future gets the error that fits this kind of call.
        """
        loop, pending = self.loop, self._pending
        if timeout_s <= 0:
            raise Timeout("the deadline passed before anything was submitted")
        if len(pending) >= self._capacity:
            raise Overloaded("this event loop has too many calls in progress", limit="inbox")
        tag, deadline, future = next(self._tags), loop.time() + timeout_s, loop.create_future()
        if deadline < self._timer_due:
            self._set_timer(deadline)
        wakes = not pending or tag % WAKE_EVERY == 0
        if not (wakes or self._will_wake):
            loop.call_soon(self._wake)
            self._will_wake = True
        handle = calls.post(kind, data, argument, self._inbox, tag, wakes)
        pending[tag] = future, handle, call, deadline
        return future, handle

    def _wake(self) -> None:
        self._will_wake = False
        self._wake_host()

    def _drain(self) -> None:
        # Deliver completions. If Ctrl-C interrupts this callback, none is lost or delivered twice.
        pending = self._pending
        try:
            self._will_wake = False  # in case Ctrl-C has interrupted `_wake`
            self._inbox.drain(self._finished)
            for tag, outcome in self._finished:
                if tag in pending:
                    future = pending[tag][0]
                    if not future.done():
                        future.set_result(outcome)
                    del pending[tag]
            self._finished.clear()
        except BaseException:
            self.loop.call_soon(self._drain)
            raise
        if self._retiring:
            self.retire()

    def _set_timer(self, due: float) -> None:
        former = self._timer
        self._timer = None if due == math.inf else self.loop.call_at(due, self._expire, due)
        self._timer_due = due
        if former is not None:
            former.cancel()

    def _expire(self, due: float) -> None:
        """Fail the calls whose deadline has passed, and set the timer for the next one."""
        try:
            self._collect_deadlines()
            deadlines, pending = self._deadlines, self._pending
            now = max(due, self.loop.time())  # a loop may run a timer early, within its clock's resolution
            while deadlines and (deadlines[0][0] <= now or deadlines[0][1] not in pending):
                if (late := pending.get(heapq.heappop(deadlines)[1])) is not None and not late[0].done():
                    future, handle, call, _ = late
                    error = given_up if handle.give_up() else timed_out
                    future.set_exception(error(call, self._diagnosis()))
            self._set_timer(deadlines[0][0] if deadlines else math.inf)
        except BaseException:  # such as Ctrl-C; the other calls still need the timer
            self.loop.call_soon(self._expire, due)
            raise

    def _collect_deadlines(self) -> None:
        """Add the calls that the heap lacks. Once most of its calls have ended, it is made anew."""
        pending = self._pending
        if len(self._deadlines) > 2 * len(pending):
            self._last_in_heap, self._deadlines = 0, []
        for tag in reversed(pending):
            if tag <= self._last_in_heap:
                break
            heapq.heappush(self._deadlines, (pending[tag][3], tag))
        self._last_in_heap = next(reversed(pending), self._last_in_heap)

    def retire(self) -> None:
        """Deliver the last completions and stop reading. Call after the host has stopped."""
        if not self._retiring:
            self._retiring = True
            self._drain()
        elif self._reading and not self._pending:
            self._reading = False
            self.loop.remove_reader(self._inbox.fileno())
            self._set_timer(math.inf)


class AsyncEngine:
    """The awaitable calls of a `NativeEngine`; get it as `engine.aio`.

    Timeouts are in seconds. None means the engine's default, and `math.inf` means no limit. Each call raises the same
    errors as its counterpart in `tenure.engine.protocol.Engine`.
    """

    def __init__(self, calls: Submissions) -> None:
        self._calls = calls
        self._lock = new_mutex()
        self._inboxes: dict[int, LoopInbox] = {}  # by the loop's id; an inbox keeps its loop, so no id is reused
        self._retired = False

    def _inbox(self) -> LoopInbox:
        """Return the running loop's inbox. Raises if the engine cannot be used."""
        self._calls.check()
        loop = asyncio.get_running_loop()
        if (inbox := self._inboxes.get(id(loop))) is not None:
            return inbox
        with self._lock:
            for key, old in list(self._inboxes.items()):
                if old.loop.is_closed():
                    del self._inboxes[key]
            if self._retired:  # closed after the caller's check
                raise Closed("the engine is closed")
            inbox = self._inboxes[id(loop)] = LoopInbox(loop, self._calls)
        return inbox

    def retire(self) -> None:
        """The host has stopped: let every event loop read its last completions, then forget the inboxes. Any thread."""
        with self._lock:
            self._retired = True
            inboxes = list(self._inboxes.values())
            self._inboxes.clear()
        for inbox in inboxes:
            try:
                inbox.loop.call_soon_threadsafe(inbox.retire)
            except RuntimeError:  # that event loop is closed, so it has no callers left
                continue

    async def _call(self, call: Call, kind: int, argument: int, timeout_s: float) -> Outcome:
        future, handle = self._inbox().submit(self._calls, call, kind, None, argument, timeout_s)
        try:
            return await future
        except asyncio.CancelledError:
            handle.give_up()
            raise

    async def propose(
        self,
        data: bytes,
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109
        forward: bool = True,
        repeatable: bool = False,
        once: bool = False,
    ) -> ProposalResult:
        """Replicate a command and return once this member has applied it. If cancelled, the outcome is unknown.

        Args:
            data: the command, at least one byte.
            timeout: seconds to wait; None: the engine's `call_timeout_s`.
            forward: whether a follower passes the command on to the leader. If False, it raises `NotLeader`.
            repeatable: the state machine deduplicates the command, so it may be resent until its outcome is known.
            once: the same for any request to the built-in store.

        Returns:
            The command's position in the log, and the state machine's answer.

        Raises:
            Timeout: no leader took it before the deadline; it never takes effect.
            OutcomeUnknown: a leader received it, but its outcome is not known.
            Refused: any other refusal; the command never takes effect. `GroupEngine.propose` lists them.
        """
        calls = self._calls
        if type(data) is not bytes or not data:
            data = calls.command(data)
        kind, argument = DELIVER if forward else PROPOSE, ONCE if once else REPEATABLE if repeatable else 0
        limit_s = calls.call_timeout_s if timeout is None else calls.limit_s(timeout)
        future, handle = self._inbox().submit(calls, WRITE, kind, data, argument, limit_s)
        try:
            code, index, term, leader, value = await future
        except asyncio.CancelledError:
            handle.give_up()
            raise
        if code != OK:
            raise calls.error(WRITE, code, leader, size_bytes=len(data), index=index, value=value)
        return ProposalResult(index, term, value)

    async def linearizable_read(self, *, timeout: Duration | None = None) -> int:  # noqa: ASYNC109
        """Confirm with a quorum and wait until this member has applied what was confirmed; returns the applied index.

        See `Engine.linearizable_read`.
        """
        self._calls.note_miss()
        return (await self._read(timeout))[1]

    async def _read(self, timeout_s: Duration | None) -> Outcome:
        calls = self._calls
        deadline = time.monotonic() + calls.limit_s(timeout_s)
        error: BaseException | None = None
        while True:
            left = deadline - time.monotonic()
            if left <= 0:
                raise calls.unconfirmed() from error
            try:
                outcome = await self._call(Call.READ, READ, 0, min(left, calls.attempt_s))
            except Timeout as late:
                error = late
                continue
            if outcome[0] == OK:
                return outcome
            error = calls.error(Call.READ, outcome[0], outcome[3])
            if not is_transient(outcome[0]):
                raise error
            await asyncio.sleep(min(calls.retry_s, max(0.0, deadline - time.monotonic())))

    async def lease_read(self, timeout: Duration | None = None) -> int:  # noqa: ASYNC109
        """Prepare a linearizable read of the state machine, and return the applied index.

        Under a lease or a grant the call does not suspend. Otherwise it asks a quorum.

        Args:
            timeout: seconds to wait; None: the engine's `call_timeout_s`.

        Raises:
            Timeout: no quorum confirmed in time.
        """
        index = self._calls.try_local_read()
        if index is not None:
            return index
        return await self.linearizable_read(timeout=timeout)

    async def verify_leader(self, *, timeout: Duration | None = None) -> None:  # noqa: ASYNC109
        """Confirm with a quorum that this member led at some instant during the call.

        See `Engine.verify_leader`.
        """
        self._calls.verify(await self._read(timeout))

    async def transfer_leadership(
        self,
        target: int | None = None,
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> int:
        """Transfer leadership to `target`, or to the most suitable member. Returns the new leader's id.

        See `Engine.transfer_leadership`.
        """
        calls = self._calls
        deadline = time.monotonic() + calls.limit_s(timeout)
        kind = STEP_DOWN if target is None else TRANSFER
        code, _, term, leader, _ = await self._call(
            Call.CONTROL, kind, calls.member(target), deadline - time.monotonic()
        )
        if code != OK:
            raise calls.error(Call.CONTROL, code, leader)
        while (successor := calls.successor(term, target)) is None:
            left = deadline - time.monotonic()
            if left <= 0:
                raise Timeout(f"no member has taken over in time, as far as this member knows{calls.diagnosis()}")
            await asyncio.sleep(min(calls.retry_s, left))
        return successor

    async def wait_for_leader(self, *, timeout: Duration | None = None) -> int:  # noqa: ASYNC109
        """Wait until this member knows a leader, and return its id.

        Args:
            timeout: seconds to wait; None: the engine's `call_timeout_s`.

        Raises:
            Timeout: no leader is known in time.
        """
        calls = self._calls
        deadline = time.monotonic() + calls.limit_s(timeout)
        while (leader := calls.leader) is None:
            calls.check()
            left = deadline - time.monotonic()
            if left <= 0:
                raise Timeout(f"no leader is known{calls.diagnosis()}")
            await asyncio.sleep(min(calls.retry_s, left))
        return leader

    async def close(self, *, graceful: bool = True, timeout: Duration | None = None) -> None:  # noqa: ASYNC109
        """Stop the member without blocking the event loop. Cancelling does not stop the shutdown. It may
        be repeated.

        Args:
            graceful: if False, stop immediately. Writes in progress raise `OutcomeUnknown`.
            timeout: seconds until the stop is forced; None: the engine's `shutdown_timeout_s`.

        Raises:
            Timeout: the disk or the state machine does not respond, so the member has not stopped yet.
        """
        await self._calls.end(graceful=graceful, timeout_s=timeout)

    async def __aenter__(self) -> AsyncEngine:
        return self

    async def __aexit__(self, *exc_info: Any) -> None:
        await self.close()


complete_docstrings(AsyncEngine, Engine)
