"""`Semaphore` and `AsyncSemaphore`: the public semaphore objects.

Each *entry* (one `with` or `acquire`) gets its own *permit*, which is implemented as a lock and acquired by
`PermitAcquirer`. An `Acquisition` tracks that lock, and its *block* is the code that runs while the permit is held.
"""

import functools
import itertools
import math
import sys
import weakref
from typing import TYPE_CHECKING, Any
lazy import asyncio
lazy import threading
lazy from collections.abc import Awaitable, Callable, Coroutine

from tenure._api import tracing
from tenure._api.commands import deadline_after, seconds_until
from tenure._api.deferred_bodies import await_checked, check_decorated, check_has_run
from tenure._api.holders import to_lock_owner
from tenure._api.holds import NO_TICKET
from tenure._api.lock_names import SEMAPHORE_PREFIX
from tenure._docstrings import complete_docstrings
from tenure._process.clock import now_s
from tenure._services.locks import tickets
from tenure._services.locks.acquisitions import AsyncLoss, LockOptions, Loss
from tenure._services.locks.blocks import Caller, Entry, ExitDescriptor
from tenure._services.locks.lock import release_acquisition, release_acquisition_async, release_and_raise
from tenure._services.locks.permit_acquirer import PermitAcquirer
from tenure._services.locks.permits import listing_command, permits_in
from tenure._services.locks.renewals import renewals
from tenure._services.locks.revocation import check_arguments, revoke, revoke_async
from tenure.config import as_seconds, refuse
from tenure.errors import InvalidArgument
lazy from tenure._api.backend import Backend
lazy from tenure._api.holders import Held, LockOwner
lazy from tenure._services.locks.acquisitions import Acquisition
lazy from tenure._services.locks.blocks import Block
lazy from tenure.config import Duration
lazy from tenure.errors import LockLost

MAX_NAME_BYTES = 950
MAX_SIZE = 1000  # the leader's limit, since it counts the permits for every request
NOT_HELD_ERROR = "there is no permit to release: call `release` once for each `acquire`"


class SemaphoreObject:
    """Base class of `Semaphore` and `AsyncSemaphore`. Thread-safe, and safe to interrupt at any point."""

    def __init__(
        self, backend: Backend, name: bytes, size: int, ttl: Duration, timeout: Duration | None, release_on_death: bool
    ) -> None:
        if len(name) > MAX_NAME_BYTES:
            raise refuse("name", f"a semaphore's name must be at most {MAX_NAME_BYTES} bytes")
        self._options = LockOptions(backend, SEMAPHORE_PREFIX + name + b"\0", ttl, release_on_death=release_on_death)
        self._size = checked_size(size)
        self._timeout_s = math.inf if timeout is None else as_seconds("timeout", timeout)
        self._expected: dict[int, Entry] = {}  # pending `with` entries, keyed by the id of their frame
        self._held: dict[Block | None, Acquisition] = {}  # the caller that pops an acquisition must end it

    def _expect(self, frame: int, entry: Entry, leave: object) -> None:
        entry.exit = weakref.ref(leave, renewals().request_scan)
        self._expected[frame] = entry

    def _new_acquirer(self, frame: object, timeout: Duration | None) -> PermitAcquirer:
        entry = self._expected.pop(id(frame), None)
        deadline = now_s() + (self._timeout_s if timeout is None else as_seconds("timeout", timeout))
        return PermitAcquirer(
            self._options, self._size, entry if entry is not None and entry.is_open() else Entry(), deadline
        )

    def _note(self, acquisition: Acquisition) -> Acquisition:
        for block in dict(self._held) if len(self._held) >= self._size else ():
            if block is not None and not block.is_open():  # left over from an interrupted `__exit__`
                self._held.pop(block, None)
        self._held[acquisition.block] = acquisition
        return acquisition

    def _end_entry(self, entry: Entry | None, raised: object) -> tuple[Acquisition | None, LockLost | None]:
        """End a `with` block. Returns the acquisition to release, and the error to raise afterwards."""
        held = self._pop(entry)
        error = held.loss_error() if held is not None and raised is None else None
        return end_permit_block(held, has_failed=raised is not None), error

    def _pop(self, entry: Entry | None) -> Acquisition | None:
        """Remove and return the acquisition of the permit to release, or None if there is none.

        For a `with` statement, `entry` identifies the permit. Otherwise, choose the latest permit that this caller
        acquired or, failing that, the oldest one that another caller acquired.
        """
        if entry is not None and entry.block is not None:
            return self._held.pop(entry.block, None)
        caller, blocks = Caller(), list(self._held)
        own = (block for block in reversed(blocks) if block is not None and caller.is_same_caller(block.caller))
        for block in itertools.chain(own, blocks):
            if block is not None and block.needs_explicit_release() and (acquisition := self._held.pop(block, None)):
                return acquisition
        return None

    def _detached_hold(self, ticket: object) -> Acquisition:
        """Return the hold that `ticket` claims, for `Transaction.require`."""
        return tickets.DetachedHold(self._options, ticket)


def checked_size(size: object) -> int:
    if isinstance(size, bool) or not isinstance(size, int) or not 1 <= size <= MAX_SIZE:
        raise refuse("size", f"expected a whole number from 1 to {MAX_SIZE}, not {size!r}")
    return size


def require_held(acquisition: Acquisition | None) -> Acquisition:
    if acquisition is None:
        raise InvalidArgument(NOT_HELD_ERROR)
    return acquisition


def end_permit_block(acquisition: Acquisition | None, *, has_failed: bool = False) -> Acquisition | None:
    """End a permit's block. Returns the acquisition for the caller to release, or None if no release is needed."""
    if acquisition is None or not acquisition.here[0]:  # after a fork, the permit still belongs to the parent
        return None
    entries = dict(acquisition.block.entries)
    acquisition.block.entries.clear()
    acquisition.end(has_failed=has_failed)
    for entry in entries:
        entry.exit = None  # drop the weak reference, whose callback would wake the background thread
    return acquisition


class PermitObject:
    """The base of `Permit` and `AsyncPermit`."""

    def __init__(self, semaphore: SemaphoreObject, acquisition: Acquisition) -> None:
        self._semaphore, self._acquisition = semaphore, semaphore._note(acquisition)

    @property
    def token(self) -> int:
        """The permit's unique token. It is not a fencing token: permits with lower tokens may still be valid."""
        return self._acquisition.token

    def detach(self) -> str:
        """Stop holding the permit in this process without releasing it, and return a ticket for it.

        tenure neither renews nor releases it afterwards, so it outlives the block and this process, and expires with
        its TTL unless somebody calls `renew`. This call sends nothing, and sets `lost`.

        Returns:
            The ticket, for `renew`, `release` and `Transaction.require` in any process. Keep it like a password.

        Raises:
            LockNotHeld: it was released, lost or detached already.
            InvalidArgument: the semaphore has `release_on_death`.
        """
        ticket = tickets.detach(self._acquisition, self._semaphore._options.name)
        self._semaphore._held.pop(self._acquisition.block, None)
        return ticket

    def _required_acquisition(self) -> Acquisition:
        """Return the acquisition that a commit must check, for `Transaction.require`."""
        return self._acquisition

    def _end(self) -> Acquisition | None:
        return end_permit_block(require_held(self._semaphore._held.pop(self._acquisition.block, None)))


class Permit(PermitObject):
    """A permit from a `Semaphore`, returned by `with` and `acquire`.

    Attributes:
        lost: an event that is set when the permit may have been lost, in which case another client may be admitted.
    """

    def __init__(self, semaphore: SemaphoreObject, claim: Acquisition) -> None:
        self.lost: threading.Event = Loss(claim.options, claim)
        super().__init__(semaphore, claim)

    def release(self) -> None:
        """Release the permit, from any thread or task. Releasing it twice raises `InvalidArgument`."""
        release_acquisition(self._end())


class AsyncPermit(PermitObject):
    """A permit from an `AsyncSemaphore`, returned by `async with` and `acquire`.

    Attributes:
        lost: an event that is set when the permit may have been lost, in which case another client may be admitted.
    """

    def __init__(self, semaphore: SemaphoreObject, claim: Acquisition) -> None:
        self.lost: asyncio.Event = AsyncLoss(claim.options, claim)
        super().__init__(semaphore, claim)

    async def release(self) -> None:
        """Release the permit, from any thread or task. Releasing it twice raises `InvalidArgument`."""
        await release_acquisition_async(self._end())


class Semaphore(SemaphoreObject):
    """A distributed semaphore, returned by `kv.semaphore(name, size)`. Use it in `with` or as a decorator.

    Threads can share a semaphore. Each `with` acquires its own `Permit`, even if it is nested inside another.
    """

    def owners(self, *, timeout: Duration | None = None) -> list[LockOwner]:
        """Return a `LockOwner` for each permit that any process holds, oldest first.

        Args:
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Raises:
            Timeout: no answer arrived in time, for example because the group has no leader.
            TenureError: any other failure, such as `InvalidArgument` or `Closed`. All are in `tenure.errors`.
        """
        return list(map(to_lock_owner, self._list_permits(deadline_after(timeout))))

    def revoke(self, token: int, *, force: bool = False, timeout: Duration | None = None) -> bool:
        """Revoke the permit with this token, so that it can no longer be renewed. Works from any process.

        The permit becomes free when its TTL expires or the holder releases it. The holder's `lost` event is set before
        then, but its code keeps running.

        Args:
            token: the permit's token, as returned by `owners`.
            force: free the permit immediately. Use this only if you know that the holder is dead. A live holder only
                finds out at its next renewal, and until then runs concurrently with the next holder.
            timeout: seconds to wait for an answer. Defaults to the store's timeout (normally 10 s).

        Returns:
            Whether a permit with that token was held. If not, nothing was changed.

        Raises:
            Refused: the leader or the store's feature level is too old, for example just after an upgrade.
            Timeout: the request was not accepted in time and had no effect.
            OutcomeUnknown: no answer arrived, so the permit may or may not be revoked.
        """
        check_arguments(token, force)
        deadline = deadline_after(timeout)
        names = [permit.name for permit in self._list_permits(deadline) if permit.token == token]
        return bool(names) and revoke(self._options.backend, names[0], token, seconds_until(deadline), force=force)

    def _list_permits(self, deadline: float | None) -> list[Held]:
        options = self._options
        return permits_in(options, tracing.query(options.backend, listing_command(options), seconds_until(deadline)))

    def acquire(self, *, timeout: Duration | None = None) -> Permit:
        """Acquire and return a permit, which is held until you release it.

        Args:
            timeout: seconds to wait for a permit, or 0 to try without waiting. Defaults to the semaphore's `timeout`.

        Raises:
            LockHeld: the semaphore is still full, or earlier callers are still waiting. A subclass of `Timeout`.
            Timeout, OutcomeUnknown: the group did not answer in time. No permit is held.
        """
        return Permit(self, self._new_acquirer(None, timeout).run())

    def renew(self, ticket: str, *, timeout: Duration | None = None) -> None:
        """Extend a detached permit to this object's `ttl`, counted from now.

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
        """Release the permit that this thread most recently acquired through this object.

        If the caller has no permit, the object's oldest permit is released instead. This method never releases permits
        acquired by `with`, which are held until their block ends.

        Args:
            ticket: release the detached hold with this ticket instead, from any process. Nothing happens if that hold
                has ended already. Nobody retries this in the background, so an outage raises.

        Raises:
            InvalidArgument: this object holds no permit from `acquire`, or the ticket is not for this name.
            Timeout, OutcomeUnknown: only with a ticket, if the group did not answer in time.
        """
        if ticket is NO_TICKET:
            release_acquisition(end_permit_block(require_held(self._pop(None))))
        else:
            tickets.release(self._options, ticket)

    def __call__[**P, R](self, function: Callable[P, R]) -> Callable[P, R]:
        """Decorate `function` so that each call holds a permit."""
        check_decorated(function, is_async=False, call="semaphore")

        @functools.wraps(function)
        def limited(*args: P.args, **kwargs: P.kwargs) -> R:
            with self:
                return check_has_run(function(*args, **kwargs), function, "semaphore")

        return limited

    def __enter__(self) -> Permit:
        return Permit(self, self._new_acquirer(sys._getframe().f_back, None).run())

    def __exit__(self, *exc_info: Any) -> None:
        self._leave(None, *exc_info)

    if not TYPE_CHECKING:
        __exit__ = ExitDescriptor(__exit__)

    def _leave(self, entry: Entry | None, kind: object = None, *exc_info: Any) -> None:
        try:
            acquisition, error = self._end_entry(entry, kind)
            release_acquisition(acquisition)
        except BaseException:
            renewals().request_scan()
            raise
        if error is not None:
            raise error


class AsyncSemaphore(SemaphoreObject):
    """The asyncio version of `Semaphore`, returned by `kv.aio.semaphore(name, size)`. Tasks can share it."""

    async def owners(self, *, timeout: Duration | None = None) -> list[LockOwner]:  # noqa: ASYNC109
        """Return a `LockOwner` for each permit that any process holds, oldest first.

        See `Semaphore.owners`.
        """
        return list(map(to_lock_owner, await self._list_permits(deadline_after(timeout))))

    async def revoke(self, token: int, *, force: bool = False, timeout: Duration | None = None) -> bool:  # noqa: ASYNC109
        """Revoke the permit with this token, so that it can no longer be renewed. Works from any process.

        See `Semaphore.revoke`.
        """
        check_arguments(token, force)
        deadline = deadline_after(timeout)
        names = [permit.name for permit in await self._list_permits(deadline) if permit.token == token]
        return bool(names) and await revoke_async(
            self._options.backend, names[0], token, seconds_until(deadline), force=force
        )

    async def _list_permits(self, deadline: float | None) -> list[Held]:
        reply = await tracing.query_async(
            self._options.backend, listing_command(self._options), seconds_until(deadline)
        )
        return permits_in(self._options, reply)

    async def acquire(self, *, timeout: Duration | None = None) -> AsyncPermit:  # noqa: ASYNC109
        """Acquire and return a permit, which is held until you release it. See `Semaphore.acquire`."""
        return AsyncPermit(self, await self._new_acquirer(None, timeout).run_async())

    async def renew(self, ticket: str, *, timeout: Duration | None = None) -> None:  # noqa: ASYNC109
        """Extend a detached permit to this object's `ttl`, counted from now. See `Semaphore.renew`."""
        await tickets.renew_async(self._options, ticket, timeout)

    async def release(self, ticket: str = NO_TICKET) -> None:
        """Release the permit that this task most recently acquired through this object.

        See `Semaphore.release`.
        """
        if ticket is NO_TICKET:
            await release_acquisition_async(end_permit_block(require_held(self._pop(None))))
        else:
            await tickets.release_async(self._options, ticket)

    def __call__[**P, R](self, function: Callable[P, Awaitable[R]]) -> Callable[P, Coroutine[Any, Any, R]]:
        """Decorate the coroutine function `function` so that each call holds a permit."""
        check_decorated(function, is_async=True, call="semaphore")

        @functools.wraps(function)
        async def limited(*args: P.args, **kwargs: P.kwargs) -> R:
            async with self:
                return await await_checked(function(*args, **kwargs), function, "semaphore")

        return limited

    async def __aenter__(self) -> AsyncPermit:
        return AsyncPermit(self, await self._new_acquirer(sys._getframe().f_back, None).run_async())

    async def __aexit__(self, *exc_info: Any) -> None:
        await self._leave(None, *exc_info)

    if not TYPE_CHECKING:
        __aexit__ = ExitDescriptor(__aexit__)

    def _leave(self, entry: Entry | None, kind: object = None, *exc_info: Any) -> Awaitable[None]:
        """End an entry now, and return the awaitable that releases its permit.

        This cannot be a coroutine: an entry counts as ended once the interpreter drops the `__aexit__` callable, which
        happens before the result is awaited.
        """
        try:
            acquisition, error = self._end_entry(entry, kind)
            if kind is GeneratorExit:
                renewals().request_scan()  # a coroutine that is being garbage-collected cannot await
                acquisition = None
            return release_acquisition_async(acquisition) if error is None else release_and_raise(acquisition, error)
        except BaseException:
            renewals().request_scan()
            raise


complete_docstrings(AsyncSemaphore, Semaphore)
