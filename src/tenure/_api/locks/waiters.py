"""`Waiter`: represents a caller waiting for a semaphore permit, and receives the result from the background thread."""

import itertools

from tenure._api.locks.acquisitions import Acquisition
from tenure._api.locks.blocks import Block
from tenure._api.locks.renewals import renewals
from tenure._process.waiting import Notifier
lazy from tenure._api.locks.acquisitions import LockOptions
lazy from tenure._api.locks.blocks import Entry

numbers = itertools.count()


def discard(acquisition: Acquisition) -> None:
    """Release an unused acquisition in the background, without reporting it as lost."""
    acquisition.valid_until = 0.0
    renewals().abandon(acquisition)


class Waiter:
    """A caller's request for a permit. Shared fields change atomically, since the caller can be interrupted anywhere.

    Attributes:
        options: the validated arguments, with the name of the semaphore's queue lock and the TTL of the permit.
        restarts: how many times the caller has had to start over.
        number: a sequence number that records the order of arrival.
        block: identifies the caller. Each permit gets a copy.
        outcome: the permit's acquisition or an error. An answer of None tells the caller to start over.
    """

    def __init__(self, options: LockOptions, size: int, entry: Entry, deadline: float, restarts: int) -> None:
        self.restarts = restarts
        self.options, self.size, self.entry, self.deadline = options, size, entry, deadline
        self.number = next(numbers)
        self.block = Block(entry, reenters=False)
        self.notifier = Notifier()
        self.outcome: Acquisition | Exception | None = None
        self._is_answered = self._has_left = False
        self._uncollected = {None: True}

    def is_answered(self) -> bool:
        """Whether the waiter has been answered or has stopped waiting."""
        return self._is_answered

    def answer(self, outcome: Acquisition | Exception | None) -> None:
        """Deliver the outcome and wake the caller, or release the permit if the caller left. Background thread only.

        The first outcome counts. A call that has failed halfway can be repeated.
        """
        if not self._is_answered:
            self.outcome = outcome
            self._is_answered = True
        # A caller that left just now may have missed the outcome.
        if isinstance(outcome, Acquisition) and (self._has_left or outcome is not self.outcome):
            discard(outcome)
        self.notifier.notify()

    def collect(self) -> Acquisition | Exception | None:
        """Remove and return the outcome, so that later calls return None.

        Normally the waiting caller collects its outcome. If that caller hangs, the background thread does so instead.
        """
        return self.outcome if self._uncollected.pop(None, False) else None

    def leave(self) -> None:
        """Clean up after an interrupted caller. Any permit delivered to the caller, now or later, is released."""
        self._has_left = self._is_answered = True
        if isinstance(outcome := self.outcome, Acquisition):
            discard(outcome)
        # Mark the outcome as collected, or the waitlist would treat this thread as hung and restart all its waiters.
        self._uncollected.clear()
