"""Locks and elections: one holder at a time in the whole group, in order of arrival.

A lock expires `ttl` seconds after its holder last renewed it. The holder counts by its own clock, starting before its
request, and stops a little earlier than the group because clocks differ. So a holder that was cut off or paused notices
in time. But messages that it has already sent may arrive later, which is what the *token* is for. Tokens only increase,
so a service that remembers the highest one can reject a stale holder.

A caller that gives up while it waits leaves the queue, and gives the lock back if it was granted in that instant.

A lock belongs to its block, and not to a thread. A web framework may enter and leave a block in different threads of a
pool, and give one thread to many requests.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import math
import secrets
import threading
from collections import OrderedDict
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, Literal, Self, TypeAlias

from tenure._api.backend import backend_of
from tenure._api.codec import locks
from tenure._api.commands import deadline_of, duration_ms, left_of
from tenure._process.clock import now_s
from tenure._process.forks import PerProcess, this_process
from tenure.errors import Closed, InvalidArgument, OutcomeUnknown, TenureError, Timeout

if TYPE_CHECKING:
    from collections.abc import Generator

    from tenure._api.backend import Backend, BackendSource
    from tenure._process.forks import Process

__all__ = ["AsyncLock", "Lock"]

CERTAIN = 7 / 9  # the share of the TTL that is certain when two clocks are each off by an eighth
RENEWALS = 6  # within that time
POLL_S = 0.05  # how often a wait checks the clock, because timeouts ignore a suspend
MAX_NAME = 1000
GRACE_S = 5.0  # extra time for the answer when the wait for a lock times out
WITHDRAWAL_S = 1.0  # how long a caller that gives up waits for confirmation that it does not hold the lock
TAKEN = "another client has the lock"
BLOCKS_ITS_HOLDER = "waiting for this lock would block the thread that its holder needs: use `async with aio.lock(...)`"

entering: contextvars.ContextVar[None] = contextvars.ContextVar("tenure.lock")  # only its tokens matter

Steps: TypeAlias = "Generator[tuple[bytes, float | None], bytes, None]"  # requests and their time limits


class Claim:
    """One attempt to hold a lock: its requests to the leader, and until when it is certainly held.

    Attributes:
        token: higher than that of every earlier holder.
        is_new: it has not been requested yet.
    """

    def __init__(self, name: bytes, ttl: float) -> None:
        self._name = name
        if len(self._name) > MAX_NAME:
            raise InvalidArgument(f"name: a lock's name has at most {MAX_NAME} bytes", field="name")
        self._ttl_ms = duration_ms("ttl", ttl)
        self._ttl = ttl
        self._certain_s = ttl * CERTAIN
        self._pause_s = self._certain_s / RENEWALS
        self.holder = 0
        self._process: Process | None = None  # the process that requested it
        self._granted = False
        self._renewed = 0.0
        self._until = 0.0
        self._lost = False
        self.token = 0

    @property
    def is_new(self) -> bool:
        """Whether it has not been requested yet."""
        return self._process is None

    @property
    def is_inherited(self) -> bool:
        """Whether it belongs to the process that this one was forked from."""
        return self._process is not None and not self._process.here[0]

    def again(self) -> Claim:
        """Return a new claim for the same lock."""
        return Claim(self._name, self._ttl)

    def ask(self, kind: int, wait_ms: int = 0) -> bytes:
        """Build a request for this lock."""
        return locks.encode(kind, self._name, self.holder, self._ttl_ms, wait_ms)

    def take(self, timeout: float | None) -> Steps:
        """Get it, within `timeout` seconds.

        Raises:
            Timeout: another client has it.
        """
        self._process = this_process()
        deadline = deadline_of(timeout)
        while True:
            self.holder = secrets.randbits(64)  # for each request, since the leader may keep a holder's answer
            asked = now_s()
            left = left_of(deadline)
            if left is None:
                answer = yield self.ask(locks.TAKE, locks.FOR_EVER_MS), math.inf
            else:  # the leader decides when the wait times out
                answer = yield self.ask(locks.TAKE, max(0, math.ceil(left * 1000))), max(0, left) + GRACE_S
            self._granted = self._note(answer)
            if not self._granted:
                raise Timeout(TAKEN)
            if now_s() + self._pause_s < asked + self._certain_s:
                break
            asked = now_s()  # the grant time is unknown, so only a renewal shows how long it is held
            if self._note((yield self.ask(locks.KEEP), None)):
                break
        self._hold(asked)

    def _note(self, answer: bytes) -> bool:
        token = locks.decode(answer)
        self.token = token or self.token
        return token != 0

    def _hold(self, asked: float) -> None:
        self._renewed = asked
        self._until = asked + self._certain_s

    def may_be_held(self, error: BaseException) -> bool:
        """Whether the group may have granted it to a caller that was told this error instead."""
        return self._granted or not isinstance(error, TenureError) or isinstance(error, (OutcomeUnknown, Closed))

    def renew(self) -> tuple[bytes, float]:
        """Return the renewal request and its timeout."""
        self._renewed = now_s()
        return self.ask(locks.KEEP), max(0.001, min(2 * self._pause_s, self._until - self._renewed))

    def was_renewed(self, answer: bytes) -> bool:
        """Whether the answer says that it is still held."""
        if not self._note(answer):
            return False
        self._hold(self._renewed)
        return True

    def until_renewal_s(self) -> float:
        """How long to wait before it is renewed once more."""
        return max(0.01, self._renewed + self._pause_s - now_s())

    def is_lost(self) -> bool:
        """Whether another client may hold the lock by now. Once true, it stays true."""
        if not self._lost:
            self._lost = self._until != 0 and (self.is_inherited or self._until <= now_s())
        return self._lost

    def end(self) -> None:
        """Mark the lock as released."""
        self._until = 0.0

    @property
    def leave_s(self) -> float:
        """The timeout for releasing the lock."""
        return self._ttl / 3


class Loss(threading.Event):
    """An event that is set once the lock may be lost. It checks the clock, so a paused process notices at once."""

    def __init__(self, claim: Claim) -> None:
        super().__init__()
        self._claim = claim

    def is_set(self) -> bool:
        """Whether another client may hold the lock by now."""
        return self._claim.is_lost() or super().is_set()

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until the lock may be lost."""
        deadline = math.inf if timeout is None else now_s() + timeout
        while not self.is_set():
            left = deadline - now_s()
            if left <= 0:
                return False
            super().wait(min(left, POLL_S))
        return True


class AsyncLoss(asyncio.Event):
    """The same for asyncio."""

    def __init__(self, claim: Claim) -> None:
        super().__init__()
        self._claim = claim

    def is_set(self) -> bool:
        """Whether another client may hold the lock by now."""
        return self._claim.is_lost() or super().is_set()

    async def wait(self) -> Literal[True]:
        """Wait until the lock may be lost."""
        while not self.is_set():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_S):
                    await super().wait()
        return True


def running_task() -> asyncio.Task[Any] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:  # no event loop runs in this thread
        return None


class Block:
    """The outermost `with` of a held lock, and the blocks inside it. Any thread."""

    def __init__(self) -> None:
        self._thread = threading.get_ident()  # under gevent, the greenlet
        self._task = running_task()
        self._token = entering.set(None)
        self._counting = threading.RLock()
        self._depth = 1

    def enter_again(self) -> bool:
        """Count one more block if the caller has the thread, the task and the very context that entered."""
        if self._thread != threading.get_ident() or self._task is not running_task():
            return False
        with self._counting:
            if self._depth == 0:
                return False
            try:
                entering.reset(self._token)
            except ValueError:  # another context, which may be a copy
                return False
            self._token = entering.set(None)
            self._depth += 1
            return True

    def leave(self) -> bool:
        """Count one block less. Returns whether it was the last."""
        with self._counting:
            if self._depth == 0:
                return False
            self._depth -= 1
            return self._depth == 0

    def needs_this_thread(self) -> bool:
        """Whether it cannot end while the caller, which is not inside it, blocks its thread."""
        if self._thread != threading.get_ident() or self._depth == 0:
            return False
        return running_task() is not None or (self._task is not None and not self._task.done())


class AsyncTurn:
    """Admits one task at a time, in order of arrival. Unlike `asyncio.Lock`, it serves any number of event loops."""

    def __init__(self) -> None:
        self._changing = threading.RLock()
        self._queue: OrderedDict[Future[None], None] = OrderedDict()  # the first has the turn

    async def acquire(self) -> None:
        """Wait for the turn."""
        mine: Future[None] = Future()
        mine.set_running_or_notify_cancel()  # a cancelled task leaves the queue by itself
        with self._changing:
            self._queue[mine] = None
            if len(self._queue) == 1:
                return
        try:
            await asyncio.wrap_future(mine)
        except BaseException:
            self.release(mine)
            raise

    def release(self, leaving: Future[None] | None = None) -> None:
        """Pass the turn on, or take a waiting task out of the queue."""
        with self._changing:
            first = next(iter(self._queue))
            del self._queue[leaving or first]
            following = next(iter(self._queue), None)
        if following is not None and following is not first:
            following.set_result(None)


class Lock:
    """A lock of the whole group, for `with`; get it as `kv.lock(name)`. A thread of its own renews it.

    It is reusable, and admits one block at a time. A block may enter it again from the same thread, task and context.
    Any thread may leave the block.

    Attributes:
        lost: an event that is set once another client may hold the lock, although it was not released.
    """

    def __init__(self, coordinator: Backend | BackendSource, name: bytes, ttl: float, timeout: float | None) -> None:
        self._backend = backend_of(coordinator)
        self._claim = Claim(name, ttl)
        self._timeout = timeout
        self._turn = PerProcess(threading.Lock)
        self._block: Block | None = None
        self.lost: threading.Event = Loss(self._claim)

    @property
    def token(self) -> int:
        """The fencing token, which is higher than that of every earlier holder."""
        return self._claim.token

    @property
    def holder(self) -> str:
        """The random id under which the admin page lists this holder."""
        return f"{self._claim.holder:016x}"

    def __enter__(self) -> Self:
        self._backend.check()
        deadline = deadline_of(self._timeout)
        if (block := self._block) is not None and not self._claim.is_inherited:
            if block.enter_again():
                return self
            if block.needs_this_thread():
                raise InvalidArgument(BLOCKS_ITS_HOLDER) if deadline in (None, math.inf) else Timeout(BLOCKS_ITS_HOLDER)
        if not self._turn.get().acquire(timeout=-1 if self._timeout is None else max(0.0, self._timeout)):
            raise Timeout(TAKEN)
        try:
            self._begin(left_of(deadline))
        except BaseException:
            self._turn.get().release()
            raise
        return self

    def _begin(self, timeout: float | None) -> None:
        self._block = None
        if not self._claim.is_new:
            self._claim = self._claim.again()
            self.lost = Loss(self._claim)
        claim = self._claim
        self._over = threading.Event()
        self._keeper = threading.Thread(target=self._keep, args=(claim, self._over), name="tenure-lock", daemon=True)
        try:
            steps = claim.take(timeout)
            with contextlib.suppress(StopIteration):
                request, limit_s = next(steps)
                while True:
                    request, limit_s = steps.send(self._backend.send(request, limit_s))
            self._keeper.start()
            self._block = Block()
        except BaseException as error:
            self._over.set()
            if claim.may_be_held(error):
                self._give_back(claim, min(WITHDRAWAL_S, claim.leave_s))
            raise

    def __exit__(self, *exc_info: Any) -> None:
        claim, block = self._claim, self._block
        if claim.is_inherited or block is None or not block.leave():  # the parent process keeps an inherited one
            return
        try:
            self._block = None
            self._over.set()
            try:
                self._keeper.join()
            finally:
                claim.end()
                self._give_back(claim, claim.leave_s)
        finally:
            self._turn.get().release()

    def _give_back(self, claim: Claim, limit_s: float) -> None:
        with contextlib.suppress(TenureError):  # it expires anyway
            self._backend.send(claim.ask(locks.GIVE_BACK), limit_s)

    def _keep(self, claim: Claim, over: threading.Event) -> None:
        while not over.wait(claim.until_renewal_s()):
            request, limit_s = claim.renew()
            kept = True
            with contextlib.suppress(TenureError):  # there is time to retry
                kept = claim.was_renewed(self._backend.send(request, limit_s))
            if not kept or claim.is_lost():
                self.lost.set()
                return


class AsyncLock:
    """A lock of the whole group, for `async with`; get it as `kv.aio.lock(name)`. A task of its own renews it.

    It is reusable, and admits one block at a time. A block may enter it again from the same task and context. Any task
    or event loop may leave the block.

    Attributes:
        lost: an event that is set once another client may hold the lock, although it was not released.
    """

    def __init__(self, coordinator: Backend | BackendSource, name: bytes, ttl: float, timeout: float | None) -> None:
        self._backend = backend_of(coordinator)
        self._claim = Claim(name, ttl)
        self._timeout = timeout
        self._turn = PerProcess(AsyncTurn)
        self._block: Block | None = None
        self.lost: asyncio.Event = AsyncLoss(self._claim)

    @property
    def token(self) -> int:
        """The fencing token, which is higher than that of every earlier holder."""
        return self._claim.token

    @property
    def holder(self) -> str:
        """The random id under which the admin page lists this holder."""
        return f"{self._claim.holder:016x}"

    async def __aenter__(self) -> Self:
        self._backend.check()
        if (block := self._block) is None or self._claim.is_inherited or not block.enter_again():
            await self._begin(deadline_of(self._timeout))
        return self

    async def _begin(self, deadline: float | None) -> None:
        try:
            async with asyncio.timeout(self._timeout):
                await self._turn.get().acquire()
        except TimeoutError:
            raise Timeout(TAKEN) from None
        try:
            self._block = None
            if not self._claim.is_new:
                self._claim = self._claim.again()
                self.lost = AsyncLoss(self._claim)
            await self._take(self._claim, left_of(deadline))
        except BaseException:
            self._turn.get().release()
            raise
        self._block = Block()
        self._keeper = asyncio.create_task(self._keep(self._claim, self._block, self.lost))

    async def _take(self, claim: Claim, timeout_s: float | None) -> None:
        steps = claim.take(timeout_s)
        try:
            request, limit_s = next(steps)
            while True:
                request, limit_s = steps.send(await self._backend.send_async(request, limit_s))
        except StopIteration:
            pass
        except (Exception, asyncio.CancelledError) as error:
            if claim.may_be_held(error):
                self._leaving = asyncio.ensure_future(self._give_back(claim))
                await asyncio.wait({self._leaving}, timeout=WITHDRAWAL_S)
            raise

    async def __aexit__(self, *exc_info: Any) -> None:
        claim, block = self._claim, self._block
        if claim.is_inherited or block is None or not block.leave():  # the parent process keeps an inherited one
            return
        self._block = None
        if (loop := self._keeper.get_loop()) is asyncio.get_running_loop():
            self._keeper.cancel()
        else:
            with contextlib.suppress(RuntimeError):  # that loop is closed
                loop.call_soon_threadsafe(self._keeper.cancel)
        claim.end()
        self._leaving = asyncio.ensure_future(self._give_back(claim))
        try:
            await asyncio.shield(self._leaving)  # release it even if this task is cancelled
        finally:
            self._turn.get().release()

    async def _give_back(self, claim: Claim) -> None:
        with contextlib.suppress(TenureError):  # it expires anyway
            await self._backend.send_async(claim.ask(locks.GIVE_BACK), claim.leave_s)

    async def _keep(self, claim: Claim, block: Block, lost: asyncio.Event) -> None:
        while True:
            await asyncio.sleep(claim.until_renewal_s())
            request, limit_s = claim.renew()
            kept = True
            with contextlib.suppress(TenureError):  # there is time to retry
                kept = claim.was_renewed(await self._backend.send_async(request, limit_s))
            if self._block is not block:  # it was left in another thread
                claim.end()
                return
            if not kept or claim.is_lost():
                lost.set()
                return
