"""`Lock` and `AsyncLock`: the lock objects that users enter.

An *entry* is one `with` or `acquire`, and a *block* is the code that runs while the lock is held. Each entry that is
not nested makes its own *acquisition*, the object for one attempt to hold the lock. The *group* is the Raft group that
grants the lock. `Renewals` renews the acquisitions on the background thread, which runs tenure's own tasks.
"""

from __future__ import annotations

import functools
import inspect
import math
import sys
import weakref
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Self, TypeVar

from tenure._api import problems, spans
from tenure._api.backend import backend_of
from tenure._api.codec import locks
from tenure._api.holders import holders_command, owner_from
from tenure._api.locks.acquisitions import Acquisition, AsyncLoss, Loss, Terms, logger
from tenure._api.locks.blocks import Block, Caller, Entry, ExitOfBlock
from tenure._api.locks.renewals import renewals
from tenure._api.locks.revocation import revoke, revoke_async
from tenure._api.locks.waits import Wait
from tenure._docstrings import complete_docstrings
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure.config import as_seconds
from tenure.errors import InvalidArgument, LockHeld, TenureError

if TYPE_CHECKING:
    import asyncio
    import threading
    from collections.abc import Awaitable, Callable, Coroutine

    from tenure._api.backend import Backend, BackendSource
    from tenure._api.holders import LockOwner
    from tenure.config import Duration

__all__ = ["AsyncLock", "Lock", "check_decorated", "give_back", "give_back_async"]

L = TypeVar("L", Loss, AsyncLoss)
P = ParamSpec("P")
R = TypeVar("R")

ACQUIRED_INSIDE = "stays held after its `with`, because it was acquired again inside: call `release` for that `acquire`"
BLOCKS_ITS_HOLDER = "waiting for this lock would block the thread that its holder needs: use `async with aio.lock(...)`"
LEAVING_S = 3.0  # how long a caller waits for its release; the background thread goes on after that
NOT_HELD = "this lock object is not held: call `release` once for each `acquire`"


class LockObject(Generic[L]):
    """The base of `Lock` and `AsyncLock`. Any thread may use it, and a caller may be interrupted anywhere.

    The acquisitions of one object form a chain. An acquisition that the group has granted is appended, by one atomic
    `setdefault`, if the previous acquisition is over. So the object admits one block at a time, even after a lock was
    lost. While such a block still runs, a waiter releases its grant, so that other clients can enter, and asks again
    after the block.
    """

    _new_loss: Callable[[Terms, Acquisition | None], L]

    def __init__(
        self,
        coordinator: Backend | BackendSource,
        name: bytes,
        ttl: Duration,
        timeout: Duration | None,
        *,
        release_on_death: bool = False,
    ) -> None:
        self._terms = Terms(backend_of(coordinator), name, ttl, release_on_death=release_on_death)
        self._timeout_s = math.inf if timeout is None else as_seconds("timeout", timeout)
        self._link: dict[None, Acquisition] = {}  # a link of the chain, with the latest acquisition or an earlier one
        self._expected: dict[int, Entry] = {}  # by the frame whose `with` has looked up its exit
        self._losses: dict[Acquisition | None, L] = {}

    @property
    def token(self) -> int:
        """The fencing token of this object's latest acquisition; 0 before the first.

        It is higher than the token of every earlier holder. Send it with requests to other systems, so that they can
        refuse the late requests of a holder that has lost the lock.
        """
        return 0 if (acquisition := self._latest()) is None else acquisition.token

    @property
    def holder(self) -> str:
        """The random id under which the admin page lists this object's latest acquisition."""
        return f"{0 if (acquisition := self._latest()) is None else acquisition.holder:016x}"

    def _loss(self) -> L:
        acquisition = self._latest()
        return self._losses.get(acquisition) or self._losses.setdefault(
            acquisition, self._new_loss(self._terms, acquisition)
        )

    def _latest(self) -> Acquisition | None:
        acquisition = self._link.get(None)
        while acquisition is not None and acquisition.successor:
            acquisition = acquisition.successor[None]
        return acquisition

    def _question(self) -> list[bytes]:
        return holders_command(self._terms.name, self._terms.name + b"\0")

    # -------------------------------------------------------------------------------------------------------- entering

    def _expect(self, frame: int, entry: Entry, leave: object) -> None:
        entry.exit = weakref.ref(leave, renewals().look_soon)
        self._expected[frame] = entry

    def _entry_of(self, frame: object) -> Entry:
        entry = self._expected.pop(id(frame), None)
        return entry if entry is not None and entry.is_open() else Entry()

    def _deadline(self, timeout: Duration | None) -> float:
        return now_s() + (self._timeout_s if timeout is None else as_seconds("timeout", timeout))

    def _new_acquisition(self, entry: Entry, deadline: float, *, reenters: bool, blocks: bool) -> Acquisition | None:
        """Return a new acquisition for `entry`, or None if the caller is inside this lock and has re-entered it."""
        terms = self._terms
        terms.backend.attach()
        latest = self._latest()
        if latest is not None and not latest.is_over():
            caller = Caller()
            is_inside = latest.block.has_inside(caller)
            if is_inside and reenters:
                latest.block.add(entry)
                return None
            self._check_wait(latest, caller, deadline, is_inside=is_inside, blocks=blocks)
            if deadline <= now_s():
                raise terms.held()
        elif (other := renewals().holding.get((terms.backend, terms.name))) is not None and not other.is_over():
            caller = Caller()
            self._check_wait(other, caller, deadline, is_inside=other.block.has_inside(caller), blocks=blocks)
        return Acquisition(terms, Block(entry, reenters=reenters))

    def _check_wait(
        self, holder: Acquisition, caller: Caller, deadline: float, *, is_inside: bool, blocks: bool
    ) -> None:
        """Guard against a deadlock with `holder`, an acquisition of this process that has the lock.

        Warn if the caller is about to wait for itself. Raise if it would block the thread that the holder's task needs.
        """
        terms, block = self._terms, holder.block
        if is_inside or (block.was_acquired() and caller.is_like(block.caller)):
            if not holder.was_warned:
                holder.was_warned = True
                message = f"{terms} is wanted by the code that holds it: only `with` on the same object enters again"
                logger.warning("%s", message)
                problems.report(terms.backend, "lock_waits_for_itself", terms.name, message, lasting=False)
        elif blocks and block.needs_thread_of(caller):
            raise InvalidArgument(BLOCKS_ITS_HOLDER) if deadline == math.inf else LockHeld(BLOCKS_ITS_HOLDER)

    def _keep(self, acquisition: Acquisition) -> bool:
        """Begin the block of a granted acquisition. False: the previous block still runs, so release the grant."""
        renewals().keep(acquisition)
        if self._admit(acquisition):
            return True
        acquisition.until = 0.0
        acquisition.block.entries.clear()
        return False

    def _admit(self, acquisition: Acquisition) -> bool:
        """Make a granted acquisition the current one, unless the previous block still runs. Returns whether it is."""
        last = self._latest()
        link = self._link if last is None else last.successor
        if (last is not None and not last.is_over()) or link.setdefault(None, acquisition) is not acquisition:
            return last is acquisition
        self._link = link
        if self._losses:
            early = self._losses.get(None)  # the program has read `lost` before the first block
            if early is not None:
                early.acquisition = acquisition
            self._losses = {} if early is None else {acquisition: early}
        return True

    def _is_vacant(self) -> bool:
        return (last := self._latest()) is None or last.is_over()

    def _fail(self, acquisition: Acquisition, entry: Entry, error: BaseException) -> None:
        renewals().abandon(acquisition)
        entry.exit = None
        if acquisition.is_unwanted and isinstance(error, LockHeld):  # closing has taken it out of the queue
            raise renewals().refusal() from None

    # --------------------------------------------------------------------------------------------------------- leaving

    def _ended_acquisition(self, entry: Entry | None) -> Acquisition | None:
        """End an entry. Returns the acquisition if this was its last entry: the caller must then release the lock."""
        acquisition = self._latest()
        if acquisition is None or not acquisition.here[0]:  # the parent process keeps an inherited one
            return None
        if entry is not None and entry.block is None:  # a subclass has called `__enter__`
            entry.exit, entry = None, None
        if is_last := acquisition.block.remove(entry):
            acquisition.end()
        elif entry is not None and acquisition.block.continues(entry.block):
            logger.warning("%s %s", self._terms, ACQUIRED_INSIDE)
        if entry is not None:
            entry.exit = None  # its callback would wake the background thread
        return acquisition if is_last else None

    def _check_held(self) -> None:
        if (acquisition := self._latest()) is None or not acquisition.block.is_open():
            raise InvalidArgument(NOT_HELD)


class Lock(LockObject[Loss]):
    """A lock of the whole group, for `with` or as a decorator; get it as `kv.lock(name)`.

    It is reusable, and admits one block at a time. A block may enter it again from the same thread, task and context.
    Any thread may leave the block. The background thread renews it.
    """

    _new_loss = Loss

    @property
    def lost(self) -> threading.Event:
        """A `threading.Event` that is set when the lock may be lost, for example because renewals have failed."""
        return self._loss()

    def owner(self, *, timeout: Duration | None = None) -> LockOwner | None:
        """Return the `LockOwner` that holds the lock of this name, in any process, or None if the lock is free.

        Args:
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Raises:
            Timeout: no answer came in time, for example because the group has no leader.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
        limit_s = None if timeout is None else as_seconds("timeout", timeout)
        return owner_from(spans.query(self._terms.backend, self._question(), limit_s))

    def revoke(self, token: int, *, force: bool = False, timeout: Duration | None = None) -> bool:
        """Revoke the lock from the holder with this token, in any process: the group refuses its further renewals.

        The lock passes on when its TTL ends, or when that holder releases it. The holder's `lost` is set before that,
        but its block runs on. Only a receiver that checks fencing tokens can stop it.

        Args:
            token: the holder's token, as `owner` returns it.
            force: free the lock at once. Use it only for a holder that is known to be dead: a live one learns of it at
                its next renewal, and runs beside its successor until then.
            timeout: seconds to wait for an answer; None: the store's default, 10 s unless configured.

        Returns:
            Whether that holder had the lock. If not, nothing was changed.

        Raises:
            Refused: the leader or the store's level is still that of an older release, as just after an upgrade.
            Timeout: the request was not accepted in time, and has no effect.
            OutcomeUnknown: no answer came, so the holder may or may not be revoked.
        """
        limit_s = None if timeout is None else as_seconds("timeout", timeout)
        return revoke(self._terms.backend, self._terms.name, token, limit_s, force=force)

    def acquire(self, *, timeout: Duration | None = None) -> Self:
        """Take the lock, and hold it until `release`. Unlike `with`, it never re-enters.

        Args:
            timeout: seconds to wait for the lock; 0: do not wait; None: the `timeout` that the lock was made with.

        Returns:
            This object. A failure raises an error, and never returns False.

        Raises:
            LockHeld: another client still has the lock after `timeout`. It is a subclass of `Timeout`.
            Timeout, OutcomeUnknown: the group has not answered one second after `timeout`. The lock is not held.
        """
        self._enter(Entry(), self._deadline(timeout), reenters=False)
        return self

    def release(self) -> None:
        """Release the lock after `acquire`. Any thread or task may call it.

        In an outage it returns after at most 3 s without an error, and the background thread completes the release.

        Inside `with`, it releases the lock at once, unless an outer `with` still holds it. The end of the block then
        releases nothing. So a lock that is acquired again inside the block needs a `release` of its own, and a
        warning says so.

        Raises:
            InvalidArgument: this object was not acquired, or was released already.
        """
        self._check_held()
        self._leave(None)

    def __call__(self, function: Callable[P, R]) -> Callable[P, R]:
        """Return a function that holds the lock while it calls `function`."""
        check_decorated(function, is_async=False)

        @functools.wraps(function)
        def locked(*args: P.args, **kwargs: P.kwargs) -> R:
            with self:
                return function(*args, **kwargs)

        return locked

    def __enter__(self) -> Self:
        self._enter(self._entry_of(sys._getframe().f_back), now_s() + self._timeout_s, reenters=True)
        return self

    def __exit__(self, *exc_info: Any) -> None:
        self._leave(None)

    if not TYPE_CHECKING:
        __exit__ = ExitOfBlock(__exit__)

    def _enter(self, entry: Entry, deadline: float, *, reenters: bool) -> None:
        if (acquisition := self._new_acquisition(entry, deadline, reenters=reenters, blocks=True)) is None:
            return
        try:
            keeper = renewals()
            keeper.add(acquisition)
            with Wait(self._terms):
                acquisition.take(deadline)
                while not self._keep(acquisition):
                    give_back(acquisition)
                    if not self._terms.notifier.wait_for(self._is_vacant, deadline - now_s()):
                        raise self._terms.held()
                    keeper.add(acquisition := Acquisition(self._terms, Block(entry, reenters=reenters)))
                    acquisition.take(deadline)
        except BaseException as error:
            self._fail(acquisition, entry, error)
            raise

    def _leave(self, entry: Entry | None, *exc_info: Any) -> None:
        try:
            give_back(self._ended_acquisition(entry))
        except BaseException:
            renewals().look_soon()
            raise


class AsyncLock(LockObject[AsyncLoss]):
    """A lock of the whole group, for `async with` or as a decorator; get it as `kv.aio.lock(name)`.

    It is reusable, and admits one block at a time. A block may enter it again from the same task and context. Any task
    or event loop may leave the block. The background thread renews it, also while the event loop is blocked.
    """

    _new_loss = AsyncLoss

    @property
    def lost(self) -> asyncio.Event:
        """An `asyncio.Event` that is set when the lock may be lost, for example because renewals have failed."""
        return self._loss()

    async def owner(self, *, timeout: Duration | None = None) -> LockOwner | None:  # noqa: ASYNC109
        """Return the `LockOwner` that holds the lock of this name, in any process, or None if the lock is free.

        See `Lock.owner`.
        """
        limit_s = None if timeout is None else as_seconds("timeout", timeout)
        return owner_from(await spans.query_async(self._terms.backend, self._question(), limit_s))

    async def revoke(self, token: int, *, force: bool = False, timeout: Duration | None = None) -> bool:  # noqa: ASYNC109
        """Revoke the lock from the holder with this token, in any process: the group refuses its further renewals.

        See `Lock.revoke`.
        """
        limit_s = None if timeout is None else as_seconds("timeout", timeout)
        return await revoke_async(self._terms.backend, self._terms.name, token, limit_s, force=force)

    async def acquire(self, *, timeout: Duration | None = None) -> Self:  # noqa: ASYNC109
        """Take the lock, and hold it until `release`. Unlike `with`, it never re-enters. See `Lock.acquire`."""
        await self._enter(Entry(), self._deadline(timeout), reenters=False)
        return self

    async def release(self) -> None:
        """Release the lock after `acquire`. Any thread or task may call it. See `Lock.release`."""
        self._check_held()
        await self._leave(None)

    def __call__(self, function: Callable[P, Awaitable[R]]) -> Callable[P, Coroutine[Any, Any, R]]:
        """Return a coroutine function that holds the lock while it awaits `function`."""
        check_decorated(function, is_async=True)

        @functools.wraps(function)
        async def locked(*args: P.args, **kwargs: P.kwargs) -> R:
            async with self:
                return await function(*args, **kwargs)

        return locked

    async def __aenter__(self) -> Self:
        await self._enter(self._entry_of(sys._getframe().f_back), now_s() + self._timeout_s, reenters=True)
        return self

    async def __aexit__(self, *exc_info: Any) -> None:
        await self._leave(None, *exc_info)

    if not TYPE_CHECKING:
        __aexit__ = ExitOfBlock(__aexit__)

    async def _enter(self, entry: Entry, deadline: float, *, reenters: bool) -> None:
        if (acquisition := self._new_acquisition(entry, deadline, reenters=reenters, blocks=False)) is None:
            return
        try:
            keeper = renewals()
            keeper.add(acquisition)
            with Wait(self._terms):
                await acquisition.take_async(deadline)
                while not self._keep(acquisition):
                    await give_back_async(acquisition)
                    if not await self._terms.notifier.wait_for_async(self._is_vacant, deadline - now_s()):
                        raise self._terms.held()
                    keeper.add(acquisition := Acquisition(self._terms, Block(entry, reenters=reenters)))
                    await acquisition.take_async(deadline)
        except BaseException as error:
            self._fail(acquisition, entry, error)
            raise

    def _leave(self, entry: Entry | None, kind: object = None, *exc_info: Any) -> Awaitable[None]:
        """End an entry now, and return the awaitable that releases the lock.

        This is no coroutine, because an entry counts as ended once the interpreter drops the `__aexit__` callable, and
        the interpreter does that before it awaits the result.
        """
        keeper = renewals()
        try:
            acquisition = self._ended_acquisition(entry)
            if acquisition is not None and (kind is GeneratorExit or not acquisition.may_be_held):
                keeper.look_soon()  # a coroutine that the collector closes cannot wait
                acquisition = None
            return give_back_async(acquisition)
        except BaseException:
            keeper.look_soon()
            raise


complete_docstrings(AsyncLock, Lock)


def give_back(acquisition: Acquisition | None) -> None:
    """Release an acquisition whose block has ended. The background thread takes over if that fails."""
    if acquisition is None:
        return
    keeper = renewals()
    if not acquisition.may_be_held or not may_wait():
        keeper.look_soon()
        return
    try:
        spans.send(acquisition.terms.backend, acquisition.request(locks.GIVE_BACK), min(acquisition.leave_s, LEAVING_S))
        keeper.forget(acquisition)
    except TenureError:
        keeper.release_later(acquisition)
    except BaseException:
        keeper.look_soon()
        raise


async def give_back_async(acquisition: Acquisition | None) -> None:
    """The asyncio form of `give_back`."""
    if acquisition is None:
        return
    keeper = renewals()
    if not acquisition.may_be_held:
        keeper.look_soon()
        return
    try:
        await spans.send_async(
            acquisition.terms.backend, acquisition.request(locks.GIVE_BACK), min(acquisition.leave_s, LEAVING_S)
        )
        keeper.forget(acquisition)
    except TenureError:
        keeper.release_later(acquisition)
    except BaseException:
        keeper.look_soon()
        raise


def may_wait() -> bool:
    """Whether the current thread may block for a release: false on the background thread and in gevent's hub.

    The garbage collector may end a generator's `with` block in either.
    """
    hubs = sys.modules.get("gevent.hub")
    return not background().is_current_thread() and (hubs is None or not isinstance(hubs.getcurrent(), hubs.Hub))


def check_decorated(function: Callable[..., object], *, is_async: bool, call: str = "lock") -> None:
    """Raise `InvalidArgument` if a lock, used as a decorator, would be released before `function`'s body runs.

    That is so for a generator function, and for a coroutine function under a blocking lock.
    """
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        problem = "a generator's code runs after its call: use `with` inside it"
    elif inspect.iscoroutinefunction(function) and not is_async:
        problem = f"decorate a coroutine function with `store.aio.{call}`"
    else:
        return
    raise InvalidArgument(f"function: {problem}", field="function")
