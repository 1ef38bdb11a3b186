"""`DirectCounts`: has the group count a request from the caller's own thread or event loop.

Handing a request to the background thread and back costs as much as the write itself, so a caller makes its own write
when it can. The group already stores the concurrent increments of threads in one log entry. Tasks that arrive while
another task of their event loop is writing share the next write. Concurrent requests that need compare-and-set would
conflict with each other, so they are left to `Sender`.

A task without a deadline waits for as long as the group keeps answering its event loop; see `Silence`.

The windows here are private to one write. Only a window that turns out to be full is passed on to `Sender`, so that
further requests are refused without a write. Thread-safe, and safe to interrupt: a leftover mark of a write in progress
only sends callers to `Sender` for a while.
"""

import asyncio
import collections
import contextlib
import threading
import weakref
from functools import partial
from typing import Any, NamedTuple
lazy from collections.abc import Awaitable, Callable

from tenure._api import commands
from tenure._process.clock import now_s
from tenure._services.limits import counters
from tenure._services.limits.sender import MAX_BATCH_WINDOWS, NO_ANSWER_ERROR, diagnosis_async
from tenure._services.limits.silence import Silence
from tenure._services.limits.windows import Decision, PendingDecision, Window, counter_key_and_ttl, new_tuple
from tenure.errors import TenureError, Timeout
lazy from tenure._api.backend import Backend
lazy from tenure._services.limits.counters import Batch, Steps
lazy from tenure._services.limits.sender import Sender
lazy from tenure._services.limits.windows import Name

MAX_BUSY_S = 2.0  # how long the mark of a thread's write lasts, in case the thread is interrupted before it removes it
NO_WRITER = (0, 0.0)
MAX_TIMER_S = 86_400.0  # event loops reject an infinite delay
# The backend's timeout for a write that `Silence` ends. It only matters if the event loop stops running its timers.
MAX_WRITE_S = 60.0


class Waiter(NamedTuple):
    """A task's request that waits for the next write of its event loop."""

    name: Name
    limit: int
    cost: int
    deadline: float | None
    answer: asyncio.Future[Decision | Exception | None]


class LoopQueue:
    """The requests that wait while `writer`, a task of the same event loop, is writing."""

    def __init__(self, writer: asyncio.Task[Any] | None, silence: Silence) -> None:
        self.writer = writer
        self.silence = silence
        self.waiters: collections.deque[Waiter] = collections.deque()


def answer(future: asyncio.Future[Decision | Exception | None], result: Decision | Exception | None) -> None:
    if not future.done():
        future.set_result(result)


def time_out(future: asyncio.Future[Decision | Exception | None]) -> None:
    answer(future, Timeout(NO_ANSWER_ERROR))


def check_name(name: Name) -> None:
    """Reject a bad key or period now. Inside a write, it would fail other callers and be reported as an outage."""
    counter_key_and_ttl(name[0], name[1])


def is_plain(name: Name, limit: int, cost: int) -> bool:
    """Whether a request can be counted by an increment, without knowing the count."""
    return not name[2] and not counters.is_wasteful(limit, cost)


class DirectCounts:
    """Counts the requests of one `Limiter` that have to wait for the group anyway."""

    def __init__(self, backend: Backend, sender: Sender, max_silence_s: Callable[[], float]) -> None:
        self._backend, self._sender, self._max_silence_s = backend, sender, max_silence_s
        self._writing_thread = NO_WRITER  # its id, and until when it counts as writing
        # By the id of the event loop. Held weakly, since a loop may be dropped while its tasks wait.
        self._queues: dict[int, weakref.ref[LoopQueue]] = {}
        self._silences = weakref.WeakValueDictionary[int, Silence]()  # each lasts while its timer is running

    def count(self, name: Name, limit: int, cost: int, deadline: float) -> Decision | None:
        """Count a request and return its decision, or None if the caller must ask `Sender`."""
        check_name(name)
        (writer, busy_until), thread, now = self._writing_thread, threading.get_ident(), now_s()
        # A signal handler must not wait for `Sender`, whose write may need a lock that the interrupted write holds.
        if now < busy_until and writer != thread and not is_plain(name, limit, cost):
            return None
        try:
            self._writing_thread = (thread, now + MAX_BUSY_S)
            return counters.run_steps(self._backend, self._count_alone(name, limit, cost), deadline, is_traced=False)
        except TenureError as error:
            if (failure := self._sender.report_failure(error)) is error:
                raise
            raise failure from error
        finally:
            self._writing_thread = NO_WRITER

    def count_async(self, name: Name, limit: int, cost: int, deadline: float | None) -> Awaitable[Decision | None]:
        """The asyncio version of `count`. Without a `deadline`, it gives up once the group has fallen silent."""
        check_name(name)
        loop = asyncio.get_running_loop()
        task, reference = asyncio.current_task(loop), self._queues.get(id(loop))
        queue = None if reference is None else reference()
        if queue is None or queue.writer is None or queue.writer is task or queue.writer.done():
            if (silence := self._silences.get(id(loop))) is None:
                silence = self._silences[id(loop)] = Silence(loop, self._max_silence_s())
            return self._write_first(loop, LoopQueue(task, silence), name, limit, cost, deadline)
        return self._join_next_write(loop, queue, name, limit, cost, deadline)

    async def _join_next_write(
        self,
        loop: asyncio.AbstractEventLoop,
        queue: LoopQueue,
        name: Name,
        limit: int,
        cost: int,
        deadline: float | None,
    ) -> Decision | None:
        if not is_plain(name, limit, cost):
            return None
        future: asyncio.Future[Decision | Exception | None] = loop.create_future()
        queue.waiters.append(Waiter(name, limit, cost, deadline, future))
        give_up, timer = partial(time_out, future), None
        try:
            if deadline is None:
                queue.silence.watch(give_up)
            else:
                timer = loop.call_later(min(deadline - now_s(), MAX_TIMER_S), give_up)
            result = await future
        finally:
            queue.silence.forget(give_up)
            if timer is not None:
                timer.cancel()
        if isinstance(result, Exception):
            raise result
        return result

    async def _write_first(
        self,
        loop: asyncio.AbstractEventLoop,
        queue: LoopQueue,
        name: Name,
        limit: int,
        cost: int,
        deadline: float | None,
    ) -> Decision | None:
        steps = self._count_alone(name, limit, cost)
        try:
            self._queues[id(loop)] = weakref.ref(queue)
            if deadline is None:
                return await self._write_until_silence(queue.silence, steps, 0.0)
            return await counters.run_steps_async(self._backend, steps, deadline, queue.silence.note_reply)
        except TenureError as error:
            if (failure := self._sender.report_failure(error)) is error:
                raise
            raise failure from error
        finally:
            # The loop is not running if this coroutine is being garbage-collected.
            is_needed = queue.waiters and not all(waiter.answer.done() for waiter in queue.waiters)
            if is_needed and asyncio._get_running_loop() is loop:
                queue.writer = loop.create_task(self._write_waiting(loop, queue))
            else:
                self._retire(loop, queue)

    async def _write_waiting(self, loop: asyncio.AbstractEventLoop, queue: LoopQueue) -> None:
        taken: list[Waiter] = []
        try:
            while queue.waiters:
                taken = [queue.waiters.popleft() for _ in range(min(len(queue.waiters), MAX_BATCH_WINDOWS))]
                if taken := [waiter for waiter in taken if not waiter.answer.done()]:
                    await self._write_together(queue.silence, taken)
                await asyncio.sleep(0)  # tasks that ask again at once join the next write
        finally:
            self._retire(loop, queue)
            if asyncio._get_running_loop() is loop:
                for waiter in (*taken, *queue.waiters):
                    answer(waiter.answer, None)

    async def _write_together(self, silence: Silence, waiters: list[Waiter]) -> None:
        now, questions = now_s(), []
        batch: Batch = {}
        windows: dict[Name, Window] = {}
        for name, limit, cost, *_ in waiters:
            if (window := windows.get(name)) is None:
                batch[window := windows.setdefault(name, Window(name, now))] = []
            questions.append(question := PendingDecision(window, limit, cost))
            batch[window].append(question)
        deadlines = [waiter.deadline for waiter in waiters if waiter.deadline is not None]
        steps, latest = counters.count_batch(batch), max(deadlines, default=now)
        try:
            if len(deadlines) < len(waiters):
                await self._write_until_silence(silence, steps, latest)
            else:
                await counters.run_steps_async(self._backend, steps, latest, silence.note_reply)
        except Exception as error:  # noqa: BLE001 - passed on to the callers
            failure = self._sender.report_failure(error)
            for waiter in waiters:
                answer(waiter.answer, failure)
        else:
            self._finish(batch)
            for waiter, question in zip(waiters, questions, strict=True):
                answer(waiter.answer, question.outcome)

    async def _write_until_silence[T](self, silence: Silence, steps: Steps[T], latest: float) -> T:
        """Run `steps` for a caller without a deadline, but at least until `latest`, the other callers' last deadline.

        The backend would count the time in which the event loop was blocked. So the write gets a long timeout, and is
        cancelled if the group falls silent.
        """
        backend, now = self._backend, now_s()
        if (task := asyncio.current_task()) is None:  # nothing can cancel a coroutine that is driven by hand
            return await counters.run_steps_async(backend, steps, now + silence.limit_s, silence.note_reply)
        limit = asyncio.timeout(None)

        def give_up() -> None:
            with contextlib.suppress(RuntimeError):  # the write has ended, but a signal has interrupted its cleanup
                limit.reschedule(task.get_loop().time() + min(latest - now_s(), MAX_TIMER_S))

        try:
            async with limit:
                silence.watch(give_up)
                deadline = max(latest, now + MAX_WRITE_S)
                return await counters.run_steps_async(backend, steps, deadline, silence.note_reply)
        except TimeoutError:
            if not limit.expired():
                raise
        finally:
            silence.forget(give_up)
        raise Timeout(f"no reply arrived for {silence.limit_s:g} s{await diagnosis_async(backend)}")

    def _retire(self, loop: asyncio.AbstractEventLoop, queue: LoopQueue) -> None:
        queue.writer = None
        if (reference := self._queues.get(id(loop))) is not None and reference() is queue:
            self._queues.pop(id(loop), None)

    def _count_alone(self, name: Name, limit: int, cost: int) -> Steps[Decision | None]:
        if is_plain(name, limit, cost):
            (counter, per_ms), asked_at = counter_key_and_ttl(name[0], name[1]), now_s()
            count, left_ms = commands.decode_counter((yield commands.count([(counter, cost, per_ms)]))[0])
            if count < limit:  # the common case needs no window
                self._sender.report_success()
                return new_tuple(Decision, (True, limit - count, 0.0))
            question = PendingDecision(Window(name, now := now_s()), limit, cost)
            question.window.set_end_from_ttl(left_ms, asked_at, now)
            counters.confirm_count(question.window, count, 0, [question], now)
        else:
            question = PendingDecision(Window(name, now_s()), limit, cost)
            yield from counters.count_by_compare_and_set(question.window, [question])
        self._finish({question.window: [question]})
        if isinstance(question.outcome, Exception):
            raise question.outcome
        return question.outcome

    def _finish(self, batch: Batch) -> None:
        """Refuse the requests that were not counted, and pass the full windows on."""
        counters.refuse_uncounted(batch)
        self._sender.report_success()
        for window, questions in batch.items():
            if isinstance(last := questions[-1].outcome, Decision) and not (last.allowed and last.remaining):
                self._sender.adopt(window)
