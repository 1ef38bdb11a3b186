"""`Backlog`: holds back new acquisitions while a process is behind with renewing the locks that it has.

Each further lock would delay the renewals more, until old locks are lost. A process is *behind* while a renewal is
unanswered although the next one is already due. Only a process with many locks can be the cause of that.

Large batches also wait for each other here. If they all queued at the leader, they would time out together under
overload, and their retries would add to it.
"""

import asyncio
import contextlib
lazy from collections.abc import Sized

from tenure._process.clock import now_s
from tenure._process.waiting import Notifier
from tenure._services.locks.acquisitions import RENEWALS_PER_TTL
from tenure.errors import Timeout
lazy from tenure._api.backend import Backend
lazy from tenure._services.locks.acquisitions import Acquisition

MANY_LOCKS = 1000
LARGE_BATCH_LOCKS, MAX_LARGE_BATCHES = 40, 8  # the limit is for each backend


class Backlog:
    """The renewals that are under way. The background thread records them, and any thread may wait."""

    def __init__(self, held: Sized) -> None:
        self._held = held
        self._late_from: dict[int, tuple[Backend, float]] = {}  # by the id of a batch
        self._notifier = Notifier()
        self._slots: dict[Backend, asyncio.Semaphore] = {}

    def begin(self, batch: list[Acquisition]) -> None:
        """Record that a batch (see `renewal_batches`) is being renewed."""
        if len(self._held) >= MANY_LOCKS:
            options = batch[0].options
            valid_until = min([acquisition.valid_until for acquisition in batch if acquisition.valid_until], default=0)
            if valid_until:
                late_from = valid_until - (RENEWALS_PER_TTL - 2) * options.renew_interval_s
                self._late_from[id(batch)] = options.backend, late_from

    def slot_for(self, batch: list[Acquisition]) -> contextlib.AbstractAsyncContextManager[None]:
        """Return what a batch must hold while it is being sent."""
        if len(batch) < LARGE_BATCH_LOCKS or id(batch) not in self._late_from:
            return contextlib.nullcontext()
        return self._slots.setdefault(batch[0].options.backend, asyncio.Semaphore(MAX_LARGE_BATCHES))

    def end(self, batch: list[Acquisition]) -> None:
        """Record that a batch's renewal was answered or has failed."""
        if (record := self._late_from.pop(id(batch), None)) is not None and not self._is_behind(record[0]):
            self._notifier.notify()
        if not self._late_from:
            self._slots.clear()  # they are bound to the event loop, which ends with the background thread

    def wait(self, acquisition: Acquisition, deadline: float) -> None:
        """Wait until the process can renew one more lock. Raises `Timeout` at the deadline."""
        if self._late_from and not self._notifier.wait_for(
            lambda: not self._is_behind(acquisition.options.backend), deadline - now_s()
        ):
            raise self._refuse(acquisition)

    async def wait_async(self, acquisition: Acquisition, deadline: float) -> None:
        """The asyncio version of `wait`."""
        if self._late_from and not await self._notifier.wait_for_async(
            lambda: not self._is_behind(acquisition.options.backend), deadline - now_s()
        ):
            raise self._refuse(acquisition)

    def _is_behind(self, backend: Backend) -> bool:
        now = now_s()
        return any(since <= now and other == backend for other, since in self._late_from.copy().values())

    def _refuse(self, acquisition: Acquisition) -> Timeout:
        acquisition.may_be_held = False
        return Timeout(
            f"{acquisition.options} was not acquired, because this process is behind with renewing the "
            f"{len(self._held)} locks and ephemeral keys that it holds: give them a longer `ttl`, spread them over "
            "more processes, or pass a longer `timeout`"
        )
