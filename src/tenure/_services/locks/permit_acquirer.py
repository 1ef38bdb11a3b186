"""`PermitAcquirer`: acquires a semaphore's permit, in the caller's own thread or task.

The request is that for a lock, and also carries the semaphore's size. The leader queues the requests of one semaphore
in order of arrival, and grants the first as soon as fewer permits are held than its size; see `_store/permits.pyx`.
"""

import math
from weakref import WeakSet

from tenure._services.locks.lock import lacks_background_thread, release_acquisition, release_acquisition_async
from tenure._services.locks.permits import new_permit
from tenure._services.locks.renewals import renewals
from tenure._services.locks.wait_metrics import WaitRecorder
from tenure.errors import Closed, InvalidArgument, LockHeld, OutcomeUnknown
lazy from tenure._services.locks.acquisitions import Acquisition, LockOptions
lazy from tenure._services.locks.blocks import Entry

DEADLOCK_ERROR = (
    "waiting for this semaphore would block the event loop on which other tasks are holding or awaiting its permits: "
    "use `async with aio.semaphore(...)`"
)

permits_of_tasks: WeakSet[Acquisition] = WeakSet()  # the only ones that a caller outside a task can stall


class PermitAcquirer:
    """Acquires a permit for one caller. Each instance serves a single call to `run` or `run_async`.

    `queue` holds the name of the semaphore's queue and the TTL of the permit.
    """

    def __init__(self, queue: LockOptions, size: int, entry: Entry, deadline: float) -> None:
        queue.backend.attach()
        self._queue, self._size, self._entry, self._deadline = queue, size, entry, deadline
        self._permit = permit = new_permit(queue, size, entry)
        if permit.block.caller.task is not None:
            permits_of_tasks.add(permit)

    def run(self) -> Acquisition:
        """Wait for a permit and return its acquisition. Raises `LockHeld` at the deadline."""
        permit, may_wait = self._permit, not self._would_stall_tasks()
        deadline = self._deadline if may_wait else 0.0
        try:
            keeper = renewals()
            keeper.add(permit)
            with WaitRecorder(self._queue):
                keeper.backlog.wait(permit, deadline)
                permit.acquire(deadline)
                keeper.keep(permit)
                return permit
        except BaseException as error:
            self._fail(error)
            if lacks_background_thread(permit, error):
                release_acquisition(permit)
            if isinstance(error, LockHeld) and not may_wait:
                raise (InvalidArgument if self._deadline == math.inf else LockHeld)(DEADLOCK_ERROR) from None
            raise

    async def run_async(self) -> Acquisition:
        """The asyncio version of `run`."""
        permit = self._permit
        try:
            keeper = renewals()
            keeper.add(permit)
            with WaitRecorder(self._queue):
                await keeper.backlog.wait_async(permit, self._deadline)
                await permit.acquire_async(self._deadline)
                keeper.keep(permit)
                return permit
        except BaseException as error:
            self._fail(error)
            if lacks_background_thread(permit, error):
                await release_acquisition_async(permit)
            raise

    def _would_stall_tasks(self) -> bool:
        """Whether blocking this thread would stall asyncio tasks that hold all permits or are ahead in the queue."""
        caller, queue = self._permit.block.caller, self._queue
        if caller.task is None and not permits_of_tasks:
            return False
        stalled = [
            other
            for other in (permits_of_tasks if caller.task is None else dict(renewals().acquisitions))
            if other.block.needs_thread_of(caller) and not caller.is_same_caller(other.block.caller)
            if other.options.backend is queue.backend and other.options.family == queue.family and not other.is_over()
        ]
        return len(stalled) >= self._size or not all(other.token for other in stalled)

    def _fail(self, error: BaseException) -> None:
        renewals().abandon(self._permit)
        self._entry.exit = None
        # Closing the store cancels the wait. A connection may be closed before the reply to that arrives.
        if self._permit.is_store_closing and isinstance(error, LockHeld | OutcomeUnknown | Closed):
            raise renewals().refusal() from None
