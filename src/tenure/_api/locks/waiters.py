"""`Waiter`: one caller that wants a permit of a semaphore, and the answer that the background thread hands to it.

An *acquisition* is the object for one attempt to hold a lock, such as a permit. Its *block* is the code that runs under
it, and an *entry* is the `with` or `acquire` that begins the block.
"""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING

from tenure._api.locks.acquisitions import Acquisition
from tenure._api.locks.blocks import Block
from tenure._api.locks.renewals import renewals
from tenure._process.waiting import Notifier

if TYPE_CHECKING:
    from tenure._api.locks.acquisitions import Terms
    from tenure._api.locks.blocks import Entry

__all__ = ["Waiter", "discard"]

numbers = itertools.count()


def discard(acquisition: Acquisition) -> None:
    """Have the background thread release an acquisition under which no block has run, so that no loss is reported."""
    acquisition.until = 0.0
    renewals().abandon(acquisition)


class Waiter:
    """The caller creates it, and may be interrupted anywhere. So each shared field changes in one operation.

    Attributes:
        terms: the validated arguments, with the name of the semaphore's queue lock and the TTL of the permit.
        restarts: how often the caller has had to begin again.
        number: rises in the order of arrival.
        block: identifies the caller. Each permit gets a copy.
        outcome: the permit's acquisition, or an error. An answer without either makes the caller begin again.
    """

    def __init__(self, terms: Terms, size: int, entry: Entry, deadline: float, restarts: int) -> None:
        self.restarts = restarts
        self.terms, self.size, self.entry, self.deadline = terms, size, entry, deadline
        self.number = next(numbers)
        self.block = Block(entry, reenters=False)
        self.notifier = Notifier()
        self.outcome: Acquisition | Exception | None = None
        self._is_answered = False
        self._uncollected = {None: True}

    def is_answered(self) -> bool:
        """Whether the waiter has its answer, or needs none because it has left."""
        return self._is_answered

    def answer(self, outcome: Acquisition | Exception | None) -> None:
        """On the background thread: wake the caller. A permit that comes too late is released."""
        if not self._is_answered:
            self.outcome = outcome
        if self._is_answered:  # tested again, since a caller that leaves now may have missed the outcome
            if isinstance(outcome, Acquisition):
                discard(outcome)
            return
        self._is_answered = True
        self.notifier.notify()

    def collect(self) -> Acquisition | Exception | None:
        """Return the outcome to the first that asks: the caller, or the background thread if the caller hangs."""
        return self.outcome if self._uncollected.pop(None, False) else None

    def leave(self) -> None:
        """For a caller that was interrupted: release the permit that it has got, or will get."""
        self._is_answered = True
        if isinstance(outcome := self.outcome, Acquisition):
            discard(outcome)
        self._uncollected.clear()  # or the caller would seem to hang, and all waiters of its thread would begin again
