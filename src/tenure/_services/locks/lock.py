"""`Lock` and `AsyncLock`: the public lock objects.

An *entry* is one `with` or `acquire`, and a *block* is the code that runs while the lock is held. Each entry that is
not nested creates an `Acquisition`, which `Renewals` renews on tenure's background thread.
"""

import copy
import functools
import math
import sys
import weakref
from typing import TYPE_CHECKING, Any, NamedTuple, Self
lazy import asyncio
lazy import threading
lazy from collections.abc import Awaitable, Callable, Coroutine

from tenure._api import problems, tracing
from tenure._api.backend import backend_of
from tenure._api.codec import locks
from tenure._api.deferred_bodies import await_checked, check_decorated, check_has_run
from tenure._api.holders import decode_owner, holders_command
from tenure._api.holds import NO_TICKET
from tenure._docstrings import complete_docstrings
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure._services.locks import tickets
from tenure._services.locks.acquisitions import Acquisition, AsyncLoss, LockOptions, Loss, logger
from tenure._services.locks.blocks import Block, Caller, Entry, ExitDescriptor
from tenure._services.locks.renewals import renewals
from tenure._services.locks.revocation import revoke, revoke_async
from tenure._services.locks.wait_metrics import WaitRecorder
from tenure.config import as_seconds
from tenure.errors import InvalidArgument, LockHeld, TenureError
lazy from tenure._api.backend import Backend, BackendSource
lazy from tenure._api.holders import LockOwner
lazy from tenure.config import Duration
lazy from tenure.errors import LockLost

NESTED_ACQUIRE_WARNING = (
    "stays held after its `with` block, because `acquire` was called inside the block: add a matching `release`"
)
DEADLOCK_ERROR = "waiting for this lock would block the thread that its holder needs: use `async with aio.lock(...)`"
LEAVING_S = 3.0  # how long a caller waits for a release before leaving it to the background thread
NOT_HELD_ERROR = "this lock object is not held: call `release` once for each `acquire`"


class Node(NamedTuple):
    """An element of a lock object's list. The next one is under the key None, so that `setdefault` can add it."""

    acquisition: Acquisition
    successor: dict[None, Node]


class AcquisitionList:
    """The acquisitions of a lock object and its copies. Only the latest one is kept alive.

    A granted acquisition is appended with an atomic `setdefault`, but only if the previous one has ended. This ensures
    that only one block runs per object, even if the lock has been lost.
    """

    def __init__(self) -> None:
        self._link: dict[None, Node] = {}  # points into the list, but may lag behind its end

    def latest(self) -> Acquisition | None:
        return None if (last := self._last_node()) is None else last.acquisition

    def append(self, acquisition: Acquisition) -> bool:
        """Make `acquisition` the latest and return True, unless the previous block is still running."""
        last = self._last_node()
        if last is not None and not last.acquisition.is_over():
            return last.acquisition is acquisition
        link = self._link if last is None else last.successor
        if link.setdefault(None, Node(acquisition, {})).acquisition is not acquisition:
            return False
        self._link = link
        return True

    def _last_node(self) -> Node | None:
        node = self._link.get(None)
        while node is not None and node.successor:
            node = node.successor[None]
        return node


class LockObject[L: (Loss, AsyncLoss)]:
    """Base class of `Lock` and `AsyncLock`. Thread-safe, and safe to interrupt at any point.

    If a waiter gets the lock while the object's previous block is still running, the waiter releases the lock so that
    other clients can proceed, and tries again when that block ends.

    `with` and `acquire` return a copy that is *pinned* to their acquisition, so that work which outlives its block
    never passes for a later holder. The copy shares the list of acquisitions, and moves on only when it is acquired.
    """

    _new_loss: Callable[[LockOptions, Acquisition | None], L]

    def __init__(
        self,
        coordinator: Backend | BackendSource,
        name: bytes,
        ttl: Duration,
        timeout: Duration | None,
        *,
        release_on_death: bool = False,
    ) -> None:
        self._options = LockOptions(backend_of(coordinator), name, ttl, release_on_death=release_on_death)
        self._timeout_s = math.inf if timeout is None else as_seconds("timeout", timeout)
        self._acquisitions = AcquisitionList()
        self._pinned: Acquisition | None = None
        self._expected: dict[int, Entry] = {}  # pending `with` entries, keyed by the id of their frame
        self._losses: dict[Acquisition | None, L] = {}

    @property
    def token(self) -> int:
        """The fencing token, or 0 if the lock has never been acquired.

        It is higher than any earlier holder's token. Include it in requests to other systems, so that they can reject
        late requests from a holder that has lost the lock.
        """
        return 0 if (acquisition := self._own_acquisition()) is None else acquisition.token

    @property
    def holder(self) -> str:
        """The random id under which the admin page lists this acquisition."""
        return f"{0 if (acquisition := self._own_acquisition()) is None else acquisition.holder:016x}"

    def detach(self) -> str:
        """Stop holding the lock in this process without releasing it, and return a ticket for it.

        tenure neither renews nor releases it afterwards, so it outlives the block and this process, and expires with
        its TTL unless somebody calls `renew`. This call sends nothing, and sets `lost`.

        Returns:
            The ticket, for `renew`, `release` and `Transaction.require` in any process. Keep it like a password.

        Raises:
            LockNotHeld: it was released, lost or detached already.
            InvalidArgument: the lock has `release_on_death`, or an outer `with` holds it too.
        """
        return tickets.detach(self._required_acquisition(), self._options.name)

    def _loss_event(self) -> L:
        acquisition = self._own_acquisition()
        return self._losses.get(acquisition) or self._losses.setdefault(
            acquisition, self._new_loss(self._options, acquisition)
        )

    def _own_acquisition(self) -> Acquisition | None:
        return self._pinned or self._acquisitions.latest()

    def _pinned_copy(self) -> Self:
        """Return a copy that is pinned to the acquisition which the caller has just entered."""
        held = copy.copy(self)
        held._pinned = self._acquisitions.latest()
        if self._pinned is not None:
            self._pinned = held._pinned
        return held

    def _required_acquisition(self) -> Acquisition:
        """Return the acquisition that a commit must check, for `Transaction.require`."""
        return self._own_acquisition() or Acquisition(self._options, Block(Entry(), reenters=False))

    def _detached_hold(self, ticket: object) -> Acquisition:
        """Return the hold that `ticket` claims, for `Transaction.require`."""
        return tickets.DetachedHold(self._options, ticket)

    def _owner_query(self) -> list[bytes]:
        return holders_command(self._options.name, self._options.name + b"\0")

    # -------------------------------------------------------------------------------------------------------- entering

    def _expect(self, frame: int, entry: Entry, leave: object) -> None:
        entry.exit = weakref.ref(leave, renewals().request_scan)
        self._expected[frame] = entry

    def _take_expected_entry(self, frame: object) -> Entry:
        entry = self._expected.pop(id(frame), None)
        return entry if entry is not None and entry.is_open() else Entry()

    def _deadline(self, timeout: Duration | None) -> float:
        return now_s() + (self._timeout_s if timeout is None else as_seconds("timeout", timeout))

    def _new_acquisition(self, entry: Entry, deadline: float, *, reenters: bool, blocks: bool) -> Acquisition | None:
        """Return a new acquisition for `entry`, or None if the caller is re-entering a lock that it already holds."""
        options = self._options
        options.backend.attach()
        latest = self._acquisitions.latest()
        if latest is not None and not latest.is_over():
            caller = Caller()
            is_inside = latest.block.encloses_caller(caller)
            if is_inside and reenters:
                latest.block.add(entry)
                return None
            self._check_deadlock(latest, caller, deadline, is_inside=is_inside, blocks=blocks)
            if deadline <= now_s():
                raise options.held()
        elif (other := renewals().holding.get((options.backend, options.name))) is not None and not other.is_over():
            caller = Caller()
            self._check_deadlock(other, caller, deadline, is_inside=other.block.encloses_caller(caller), blocks=blocks)
        return Acquisition(options, Block(entry, reenters=reenters))

    def _check_deadlock(
        self, holder: Acquisition, caller: Caller, deadline: float, *, is_inside: bool, blocks: bool
    ) -> None:
        """Guard against a deadlock with `holder`, the acquisition in this process that holds the lock.

        Warn if the caller is about to wait for itself. Raise if waiting would block the holder's event loop thread.
        """
        options, block = self._options, holder.block
        if is_inside or (block.is_non_reentrant() and caller.is_same_caller(block.caller)):
            if not holder.was_warned:
                holder.was_warned = True
                message = (
                    f"{options} is being acquired by its own holder, which may deadlock: "
                    "only `with` on the same object is reentrant"
                )
                logger.warning("%s", message)
                problems.report(options.backend, "lock_waits_for_itself", options.name, message, lasting=False)
        elif blocks and block.needs_thread_of(caller):
            raise InvalidArgument(DEADLOCK_ERROR) if deadline == math.inf else LockHeld(DEADLOCK_ERROR)

    def _start_holding(self, acquisition: Acquisition) -> bool:
        """Start renewing a newly granted lock, and let its block run.

        Returns False if the previous block is still running, in which case the caller must release the lock.
        """
        renewals().keep(acquisition)
        if self._admit(acquisition):
            return True
        acquisition.valid_until = 0.0
        acquisition.block.entries.clear()
        return False

    def _admit(self, acquisition: Acquisition) -> bool:
        """Make a granted acquisition current and return True, unless the previous block is still running."""
        if not self._acquisitions.append(acquisition):
            return False
        if self._losses:
            early = self._losses.get(None)  # set if `lost` was accessed before the first acquisition
            if early is not None:
                early.acquisition = acquisition
            self._losses = {} if early is None else {acquisition: early}
        return True

    def _is_vacant(self) -> bool:
        return (last := self._acquisitions.latest()) is None or last.is_over()

    def _fail(self, acquisition: Acquisition, entry: Entry, error: BaseException) -> None:
        renewals().abandon(acquisition)
        entry.exit = None
        if acquisition.is_store_closing and isinstance(error, LockHeld):  # closing the store cancelled the wait
            raise renewals().refusal() from None

    # --------------------------------------------------------------------------------------------------------- leaving

    def _end_entry(self, entry: Entry | None, exc_info: tuple[Any, ...]) -> Acquisition | None:
        """End an entry. If no entries remain, returns the acquisition, which the caller must then release."""
        acquisition = self._acquisitions.latest()
        if acquisition is None or not acquisition.here[0]:  # after a fork, the lock still belongs to the parent
            return None
        if entry is not None and entry.block is None:  # a subclass has called `__enter__`
            entry.exit, entry = None, None
        if is_last := acquisition.block.remove(entry):
            acquisition.end(has_failed=bool(exc_info) and exc_info[0] is not None)
        elif entry is not None and acquisition.block.continues(entry.block):
            logger.warning("%s %s", self._options, NESTED_ACQUIRE_WARNING)
        if entry is not None:
            entry.exit = None  # drop the weak reference, whose callback would wake the background thread
        return acquisition if is_last else None

    def _loss_error(self, entry: Entry | None, exc_info: tuple[Any, ...]) -> LockLost | None:
        """Return the error to raise once `entry` has ended. `exc_info` is empty for `release`, which raises none."""
        acquisition = self._acquisitions.latest()
        if not exc_info or exc_info[0] is not None or acquisition is None:
            return None
        is_inside = entry is None or entry.block is None or entry in acquisition.block.entries
        return acquisition.loss_error() if is_inside else None

    def _check_held(self) -> None:
        if (acquisition := self._own_acquisition()) is None or not acquisition.block.is_open():
            raise InvalidArgument(NOT_HELD_ERROR)


class Lock(LockObject[Loss]):
    """A distributed lock, returned by `kv.lock(name)`. Use it in a `with` statement or as a decorator.

    The object is reusable, and admits one holder at a time. `with` is reentrant within the same thread, task and
    context, and any thread may exit the block. A background thread renews the lock while it is held.

    The object's `token` and `lost` refer to its latest acquisition. `with` and `acquire` return a copy that stays tied
    to their own acquisition, so pass that copy to any work that can outlive the block.
    """

    _new_loss = Loss

    @property
    def lost(self) -> threading.Event:
        """A `threading.Event` that is set when the lock may be lost, for example because renewals have failed."""
        return self._loss_event()

    def owner(self, *, timeout: Duration | None = None) -> LockOwner | None:
        """Return the lock's current `LockOwner`, which can be any process, or None if the lock is free.

        Args:
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Raises:
            Timeout: no answer arrived in time, for example because the group has no leader.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
        timeout_s = None if timeout is None else as_seconds("timeout", timeout)
        return decode_owner(tracing.query(self._options.backend, self._owner_query(), timeout_s))

    def revoke(self, token: int, *, force: bool = False, timeout: Duration | None = None) -> bool:
        """Revoke the lock, so that the holder with this token can no longer renew it. Works from any process.

        The lock becomes free when its TTL expires or the holder releases it. The holder's `lost` event is set before
        then, but its code keeps running. Only systems that check fencing tokens can reject its requests.

        Args:
            token: the holder's token, as returned by `owner`.
            force: free the lock immediately. Use this only if you know that the holder is dead. A live holder only
                finds out at its next renewal, and until then runs concurrently with the next holder.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Returns:
            Whether the lock was held with that token. If not, nothing was changed.

        Raises:
            Refused: the leader or the store's feature level is too old, for example just after an upgrade.
            Timeout: the request was not accepted in time and had no effect.
            OutcomeUnknown: no answer arrived, so the lock may or may not have been revoked.
        """
        timeout_s = None if timeout is None else as_seconds("timeout", timeout)
        return revoke(self._options.backend, self._options.name, token, timeout_s, force=force)

    def acquire(self, *, timeout: Duration | None = None) -> Self:
        """Acquire the lock and hold it until `release`. Unlike `with`, this is not reentrant.

        Args:
            timeout: seconds to wait for the lock, or 0 to try without waiting. Defaults to the lock's own `timeout`.

        Returns:
            The lock, tied to this acquisition. On failure, this method raises an exception instead of returning False.

        Raises:
            LockHeld: another client still holds the lock after `timeout`. It is a subclass of `Timeout`.
            Timeout, OutcomeUnknown: the group did not respond in time, as in an outage. The lock is not held.
        """
        self._enter(Entry(), self._deadline(timeout), reenters=False)
        return self._pinned_copy()

    def renew(self, ticket: str, *, timeout: Duration | None = None) -> None:
        """Extend a detached hold to this object's `ttl`, counted from now.

        Args:
            ticket: the string that `detach` has returned, in any process, for this name.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Raises:
            LockNotHeld: the hold has expired, or was released or revoked.
            InvalidArgument: the ticket is malformed, or belongs to another name.
            Timeout, OutcomeUnknown: the group did not answer in time. It is safe to try again.
        """
        tickets.renew(self._options, ticket, timeout)

    def release(self, ticket: str = NO_TICKET) -> None:
        """Release the lock after `acquire`. Can be called from any thread or task.

        During an outage, this returns within 3 s without raising, and a background thread completes the release.

        Inside a `with` block, this releases the lock immediately, unless an outer `with` still holds it. Leaving the
        block then has no effect. If you acquire the lock again inside the block, you must also release it yourself;
        tenure logs a warning if it is still held when the block ends.

        Args:
            ticket: release the detached hold with this ticket instead, from any process. Nothing happens if that hold
                has ended already. Nobody retries this in the background, so an outage raises.

        Raises:
            InvalidArgument: this object was not acquired, or was released already, or the ticket is not for this name.
            Timeout, OutcomeUnknown: only with a ticket, if the group did not answer in time.
        """
        if ticket is NO_TICKET:
            self._check_held()
            self._leave(None)
        else:
            tickets.release(self._options, ticket)

    def __call__[**P, R](self, function: Callable[P, R]) -> Callable[P, R]:
        """Decorate `function` so that each call holds the lock."""
        check_decorated(function, is_async=False)

        @functools.wraps(function)
        def locked(*args: P.args, **kwargs: P.kwargs) -> R:
            with self:
                return check_has_run(function(*args, **kwargs), function, "lock")

        return locked

    def __enter__(self) -> Self:
        self._enter(self._take_expected_entry(sys._getframe().f_back), now_s() + self._timeout_s, reenters=True)
        return self._pinned_copy()

    def __exit__(self, *exc_info: Any) -> None:
        self._leave(None, *exc_info)

    if not TYPE_CHECKING:
        __exit__ = ExitDescriptor(__exit__)

    def _enter(self, entry: Entry, deadline: float, *, reenters: bool) -> None:
        if (acquisition := self._new_acquisition(entry, deadline, reenters=reenters, blocks=True)) is None:
            return
        try:
            keeper = renewals()
            keeper.add(acquisition)
            with WaitRecorder(self._options):
                keeper.backlog.wait(acquisition, deadline)
                acquisition.acquire(deadline)
                while not self._start_holding(acquisition):
                    release_acquisition(acquisition)
                    if not self._options.notifier.wait_for(self._is_vacant, deadline - now_s()):
                        raise self._options.held()
                    keeper.add(acquisition := Acquisition(self._options, Block(entry, reenters=reenters)))
                    acquisition.acquire(deadline)
        except BaseException as error:
            self._fail(acquisition, entry, error)
            if lacks_background_thread(acquisition, error):
                release_acquisition(acquisition)
            raise

    def _leave(self, entry: Entry | None, *exc_info: Any) -> None:
        try:
            error = self._loss_error(entry, exc_info)
            release_acquisition(self._end_entry(entry, exc_info))
        except BaseException:
            renewals().request_scan()
            raise
        if error is not None:
            raise error


class AsyncLock(LockObject[AsyncLoss]):
    """A distributed lock, returned by `kv.aio.lock(name)`. Use it in `async with` or as a decorator.

    The object is reusable, and admits one holder at a time. `async with` is reentrant within the same task and context,
    and any task or event loop may exit the block. A background thread renews the lock, even if the loop is blocked.

    As with `Lock`, `async with` and `acquire` return a copy that stays tied to their own acquisition.
    """

    _new_loss = AsyncLoss

    @property
    def lost(self) -> asyncio.Event:
        """An `asyncio.Event` that is set when the lock may be lost, for example because renewals have failed."""
        return self._loss_event()

    async def owner(self, *, timeout: Duration | None = None) -> LockOwner | None:  # noqa: ASYNC109
        """Return the lock's current `LockOwner`, which can be any process, or None if the lock is free.

        See `Lock.owner`.
        """
        timeout_s = None if timeout is None else as_seconds("timeout", timeout)
        return decode_owner(await tracing.query_async(self._options.backend, self._owner_query(), timeout_s))

    async def revoke(self, token: int, *, force: bool = False, timeout: Duration | None = None) -> bool:  # noqa: ASYNC109
        """Revoke the lock, so that the holder with this token can no longer renew it. Works from any process.

        See `Lock.revoke`.
        """
        timeout_s = None if timeout is None else as_seconds("timeout", timeout)
        return await revoke_async(self._options.backend, self._options.name, token, timeout_s, force=force)

    async def acquire(self, *, timeout: Duration | None = None) -> Self:  # noqa: ASYNC109
        """Acquire the lock and hold it until `release`. Unlike `with`, this is not reentrant. See `Lock.acquire`."""
        await self._enter(Entry(), self._deadline(timeout), reenters=False)
        return self._pinned_copy()

    async def renew(self, ticket: str, *, timeout: Duration | None = None) -> None:  # noqa: ASYNC109
        """Extend a detached hold to this object's `ttl`, counted from now. See `Lock.renew`."""
        await tickets.renew_async(self._options, ticket, timeout)

    async def release(self, ticket: str = NO_TICKET) -> None:
        """Release the lock after `acquire`. Can be called from any thread or task. See `Lock.release`."""
        if ticket is NO_TICKET:
            self._check_held()
            await self._leave(None)
        else:
            await tickets.release_async(self._options, ticket)

    def __call__[**P, R](self, function: Callable[P, Awaitable[R]]) -> Callable[P, Coroutine[Any, Any, R]]:
        """Decorate the coroutine function `function` so that each call holds the lock."""
        check_decorated(function, is_async=True)

        @functools.wraps(function)
        async def locked(*args: P.args, **kwargs: P.kwargs) -> R:
            async with self:
                return await await_checked(function(*args, **kwargs), function, "lock")

        return locked

    async def __aenter__(self) -> Self:
        await self._enter(self._take_expected_entry(sys._getframe().f_back), now_s() + self._timeout_s, reenters=True)
        return self._pinned_copy()

    async def __aexit__(self, *exc_info: Any) -> None:
        await self._leave(None, *exc_info)

    if not TYPE_CHECKING:
        __aexit__ = ExitDescriptor(__aexit__)

    async def _enter(self, entry: Entry, deadline: float, *, reenters: bool) -> None:
        if (acquisition := self._new_acquisition(entry, deadline, reenters=reenters, blocks=False)) is None:
            return
        try:
            keeper = renewals()
            keeper.add(acquisition)
            with WaitRecorder(self._options):
                await keeper.backlog.wait_async(acquisition, deadline)
                await acquisition.acquire_async(deadline)
                while not self._start_holding(acquisition):
                    await release_acquisition_async(acquisition)
                    if not await self._options.notifier.wait_for_async(self._is_vacant, deadline - now_s()):
                        raise self._options.held()
                    keeper.add(acquisition := Acquisition(self._options, Block(entry, reenters=reenters)))
                    await acquisition.acquire_async(deadline)
        except BaseException as error:
            self._fail(acquisition, entry, error)
            if lacks_background_thread(acquisition, error):
                await release_acquisition_async(acquisition)
            raise

    def _leave(self, entry: Entry | None, *exc_info: Any) -> Awaitable[None]:
        """End an entry now, and return the awaitable that releases the lock.

        This cannot be a coroutine: an entry counts as ended once the interpreter drops the `__aexit__` callable, which
        happens before the result is awaited.
        """
        keeper = renewals()
        try:
            error = self._loss_error(entry, exc_info)
            acquisition = self._end_entry(entry, exc_info)
            if acquisition is not None and (GeneratorExit in exc_info[:1] or not acquisition.may_be_held):
                keeper.request_scan()  # a coroutine that is being garbage-collected cannot await
                acquisition = None
            return release_acquisition_async(acquisition) if error is None else release_and_raise(acquisition, error)
        except BaseException:
            keeper.request_scan()
            raise


complete_docstrings(AsyncLock, Lock)


def lacks_background_thread(acquisition: Acquisition, error: BaseException) -> bool:
    """Whether the lock was granted, but the thread that would renew or release it could not be started."""
    return isinstance(error, RuntimeError) and acquisition.expires_at > 0


def release_acquisition(acquisition: Acquisition | None) -> None:
    """Release an acquisition whose block has ended. If the release fails, the background thread retries it."""
    if acquisition is None:
        return
    keeper = renewals()
    if not acquisition.may_be_held or not may_wait():
        keeper.request_scan()
        return
    try:
        tracing.send(
            acquisition.options.backend,
            acquisition.request(locks.RELEASE),
            min(acquisition.release_timeout_s, LEAVING_S),
        )
        keeper.forget(acquisition)
    except TenureError:
        keeper.release_later(acquisition)
    except BaseException:
        keeper.request_scan()
        raise


async def release_acquisition_async(acquisition: Acquisition | None) -> None:
    """The asyncio version of `release_acquisition`."""
    if acquisition is None:
        return
    keeper = renewals()
    if not acquisition.may_be_held:
        keeper.request_scan()
        return
    try:
        await tracing.send_async(
            acquisition.options.backend,
            acquisition.request(locks.RELEASE),
            min(acquisition.release_timeout_s, LEAVING_S),
        )
        keeper.forget(acquisition)
    except TenureError:
        keeper.release_later(acquisition)
    except BaseException:
        keeper.request_scan()
        raise


async def release_and_raise(acquisition: Acquisition | None, error: LockLost) -> None:
    """Release an acquisition that was lost while in use, and raise `error`."""
    await release_acquisition_async(acquisition)
    raise error


def may_wait() -> bool:
    """Whether this thread may block while releasing a lock. False on the background thread and in gevent's hub.

    The garbage collector can run in either place, and may exit a `with` block there by closing a generator.
    """
    hubs = sys.modules.get("gevent.hub")
    return not background().is_current_thread() and (hubs is None or not isinstance(hubs.getcurrent(), hubs.Hub))
