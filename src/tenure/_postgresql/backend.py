"""`InstanceBackend`: the way to a store in PostgreSQL through an instance of this process. Its copy is the replica."""

from __future__ import annotations

import contextlib
import math
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple
from weakref import WeakSet

from tenure._api.backend import Backend
from tenure._api.codec import encode
from tenure._api.commands import left_of, outcome
from tenure._api.reads import as_a_read
from tenure._postgresql.calls import MAX_REQUEST_BYTES, Call, too_large
from tenure._postgresql.instance import Instance
from tenure._postgresql.refresher import Refresher
from tenure._process import ending
from tenure._process.background import Overdue, background
from tenure._process.clock import now_s
from tenure._process.forks import PerProcess
from tenure._process.waiting import Bell
from tenure._store.copy_reads import CopyCell
from tenure._store.machine import KeyValueMachine
from tenure.config import check_seconds
from tenure.errors import Closed, TenureError, Timeout

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tenure._postgresql.instance import Terms
    from tenure._store.reading import View

__all__ = ["CLOSING_S", "GRACE_S", "WATCHED_AGE_S", "WRITE_PAUSE_S", "InstanceBackend", "await_first_copy", "end"]

GRACE_S = 0.15  # for the row that cancels a request; a call ends at most 0.2 s after its time limit
OPENING_S = 3.0  # for which `open` waits without any progress
CLOSING_S = 30.0  # for the writes and the snapshot that are under way
WATCHED_AGE_S = 1.0
WRITE_PAUSE_S = 1.0  # rule 25


class Local(NamedTuple):
    """What a backend has in one process."""

    instance: Instance
    view: View
    refresher: Refresher


class InstanceBackend(Backend):
    """A forked child makes an instance of its own on first use."""

    clock_may_stop = True
    write_pause_s = WRITE_PAUSE_S

    def __init__(self, terms: Terms, timeout_s: float) -> None:
        self._terms, self._timeout_s = terms, timeout_s
        self._is_closed = False
        self._cell = CopyCell(terms.prefixes)
        self.lease_source = (None, self._cell)
        self._locals = PerProcess(self._begin)

    def _begin(self) -> Local:
        ending.prepare()
        machine = KeyValueMachine()
        instance = Instance(self._terms, machine)
        instances().add(instance)
        return Local(instance, machine.view, Refresher(self._cell, self._refresh))

    def _local(self) -> Local:
        self.check()
        local = self._locals.get()
        if self._cell.reader is not local.view:
            self._cell.freshness_place = local.instance.copy.shown.freshness_place
            self._cell.reader = local.view
            if self._is_closed:  # by another thread, meanwhile
                self._cell.reader = None
        return local

    @property
    def instance(self) -> Instance:
        """This process's."""
        return self._local().instance

    def attach(self) -> None:
        """See `Backend`."""
        self._local()

    def check(self) -> None:
        """See `Backend`."""
        if self._is_closed:
            raise Closed("the store is closed")

    def close(self, *, graceful: bool = True, timeout: float | None = None) -> None:
        """See `Backend`."""
        self._is_closed = True
        self._cell.reader = None
        if (local := self._locals.if_made()) is not None and local.instance in instances():
            local.refresher.stop()
            end(local.instance, (CLOSING_S if timeout is None else timeout) if graceful else 0)
            instances().discard(local.instance)

    def diagnosis(self) -> str:
        """See `Backend`."""
        return "" if (local := self._locals.if_made()) is None else local.instance.diagnosis()

    # ----------------------------------------------------------------------------------------------------------- calls

    def _begin_call(self, request: bytes, timeout_s: float | None) -> tuple[Instance, float]:
        local = self._local()
        local.refresher.notice()
        if timeout_s is not None:
            check_seconds("timeout", timeout_s)
        if len(request) > MAX_REQUEST_BYTES:
            raise too_large(len(request))
        if (limit_s := self._timeout_s if timeout_s is None else timeout_s) <= 0:
            raise Timeout("the deadline passed, and the call had no effect")
        return local.instance, limit_s

    def _ask(self, request: bytes, timeout_s: float | None, *, is_read: bool) -> bytes:
        instance, limit_s = self._begin_call(request, timeout_s)
        bell, helper = Bell(), background()
        call = Call(request, bell.ring, is_read=is_read)
        try:
            helper.post(instance.add, call)
            if not helper.wait_for(bell, call.is_over, limit_s) and not call.withdraw():
                helper.post(instance.forsake, call)
                helper.wait_for(bell, call.is_over, GRACE_S)
            return result_of(call, instance)
        finally:
            if not call.is_over():
                call.withdraw()
                helper.post(instance.forsake, call)

    async def _ask_async(self, request: bytes, timeout_s: float | None, *, is_read: bool, leases: int = 0) -> bytes:
        instance, limit_s = self._begin_call(request, timeout_s)
        bell, helper = Bell(), background()
        call = Call(request, bell.ring, is_read=is_read, leases=leases)
        try:
            helper.post(instance.add, call)
            if not await helper.wait_for_async(bell, call.is_over, limit_s) and not call.withdraw():
                helper.post(instance.forsake, call)
                await helper.wait_for_async(bell, call.is_over, GRACE_S)
            return result_of(call, instance)
        finally:
            if not call.is_over():
                call.withdraw()
                helper.post(instance.forsake, call)

    def send(self, request: bytes, timeout_s: float | None) -> bytes:
        """See `Backend`."""
        return self._ask(request, timeout_s, is_read=False)

    async def send_async(self, request: bytes, timeout_s: float | None) -> bytes:
        """See `Backend`."""
        return await self._ask_async(request, timeout_s, is_read=False)

    def query(self, command: Sequence[bytes], timeout_s: float | None) -> Any:
        """See `Backend`."""
        with as_a_read():
            return outcome(self._ask(encode(command), timeout_s, is_read=True))

    async def query_async(self, command: Sequence[bytes], timeout_s: float | None) -> Any:
        """See `Backend`."""
        with as_a_read():
            return outcome(await self._ask_async(encode(command), timeout_s, is_read=True))

    # ----------------------------------------------------------------------------------------------------- the replica

    def fence(self, deadline: float | None) -> View:
        """See `Backend`."""
        self._ask(b"", left_of(deadline), is_read=True)
        return self._locals.get().view

    async def fence_async(self, deadline: float | None) -> View:
        """See `Backend`."""
        await self._ask_async(b"", left_of(deadline), is_read=True)
        return self._locals.get().view

    async def _refresh(self, leases: int, timeout_s: float) -> None:
        await self._ask_async(b"", timeout_s, is_read=True, leases=leases)

    def view(self, *, leased: bool = False) -> View | None:
        """See `Backend`. No lease covers all keys."""
        return None if leased or self._is_closed else self._local().view

    def leased_view(self, prefix: bytes) -> View | None:
        """See `Backend`."""
        view = self._local().view
        return view if self._cell.covers(prefix) else None

    def watched_view(self) -> View:
        """See `Backend`."""
        local = self._local()
        self._cell.use.accept(WATCHED_AGE_S)
        local.refresher.notice()
        return local.view

    def count(self) -> int:
        """See `Backend`. It takes a fence, since nothing else keeps the copy recent."""
        return self.fence(None).count()

    def state_hash(self) -> int:
        """See `count`."""
        return self.fence(None).state_hash


def result_of(call: Call, instance: Instance) -> bytes:
    """An outcome that arrives meanwhile makes the error no less true."""
    error = call.late(instance.diagnosis()) if call.outcome is None else None
    if isinstance(found := call.outcome, bytes):
        return found
    if found is not None and not (type(found) is Timeout and call.forsaken_at != math.inf):
        raise found
    raise error or call.late(instance.diagnosis())


def await_first_copy(instance: Instance) -> None:
    """Wait while the copy is loaded. An outage raises nothing, but a cause that only an operator can remove does."""
    bell, helper = Bell(), background()
    call = Call(b"", bell.ring, is_read=True)
    progress, deadline = -1, now_s()
    try:
        helper.post(instance.add, call)
        while not helper.wait_for(bell, call.is_over, 0.01) and instance.trouble is None:
            if progress != (progress := instance.tables.statements):
                deadline = now_s() + OPENING_S
            elif now_s() > deadline:
                break
    finally:
        helper.post(instance.forsake, call)
    if isinstance(call.outcome, TenureError) and not isinstance(call.outcome, Timeout):
        raise call.outcome
    if (trouble := instance.trouble) is not None and trouble.error is not None and trouble.is_lasting:
        raise trouble.error(f"{instance.terms.address}: {trouble}")


def end(instance: Instance, limit_s: float) -> None:
    """Let an instance finish for at most `limit_s` seconds, and close it."""
    helper = background()
    try:
        with contextlib.suppress(Overdue, RuntimeError):
            if limit_s > 0:
                helper.run(instance.finish, limit_s)
            helper.run(instance.close, 1.0)
            return
    except BaseException:
        helper.start(instance.close)
        raise
    helper.start(instance.close)


def finish_all() -> None:
    """A short-lived process may be the author that has to write a snapshot."""
    for instance in list(instances()):
        if instance.upkeep.is_busy:
            with contextlib.suppress(Overdue, RuntimeError):
                background().run(partial(Instance.finish, instance), CLOSING_S)


instances = PerProcess(WeakSet[Instance]).get
ending.giving_back.append(finish_all)
