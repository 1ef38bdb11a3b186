"""`AnswerTable`: makes each request take effect once, however many copies of it the log has.

A caller uses a *slot*, a random number, for one request at a time, and numbers the requests of that slot. The table has
each slot's last number and answer. A request also carries an index that was applied before its first copy was sent:

    that index < the index of every copy;  horizon = the highest index of a request whose slot was dropped

So if a request's slot is not in the table, it has not run if its index is at least the horizon. Otherwise it may have,
and is too old. Whether a request runs depends only on counts, because the sizes of pickles may differ between members.
"""

from __future__ import annotations

import pickle
from collections import OrderedDict
from typing import TYPE_CHECKING

from tenure.replicated._appendix import PROTOCOL
from tenure.replicated._checks import check_of, contradicts, differs
from tenure.replicated._outcomes import FORGOTTEN

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["FORGOTTEN", "AnswerTable"]

# These decide which requests run, so a later version must not change the first.
MAX_SLOTS = 65_536
SMALL_BYTES = 256
MAX_LARGE_BYTES = 32 << 20  # of all answers above `SMALL_BYTES`


class AnswerTable:
    """A part of the replicated state. Only the apply thread uses it."""

    def __init__(self, report: Callable[[int, str | None], None] = lambda *_: None) -> None:
        """`report` gets the index and the command of an answer that differs from its caller's."""
        self._report = report
        # The number, index, answer and command; the oldest first. Snapshots lack the command.
        self._slots: OrderedDict[int, tuple[int, int, bytes, str | None]] = OrderedDict()
        self._large: OrderedDict[int, int] = OrderedDict()  # the size of each large answer, by slot
        self._large_bytes = 0
        self._horizon = 0

    def find(self, slot: int, number: int, after_index: int) -> bytes | None:
        """Return the answer to a request that must not run; None if it is new."""
        last = self._slots.get(slot)
        if last is None:
            return FORGOTTEN if after_index < self._horizon else None
        if number > last[0]:
            if contradicts(number, last[0], last[2]):
                self._report(last[1], last[3])
            return None
        return last[2] if number == last[0] else FORGOTTEN

    def compare(self, slot: int, other: AnswerTable) -> None:
        """Report if another table has another answer to the slot's last request."""
        own, theirs = self._slots.get(slot), other._slots.get(slot)
        if own is not None and theirs is not None and own[0] == theirs[0] and differs(check_of(theirs[2]), own[2]):
            self._report(own[1], own[3])

    def add(self, slot: int, number: int, index: int, answer: bytes, name: str | None = None) -> None:
        """Keep the answer to a request that has run at `index`."""
        slots = self._slots
        slots[slot] = (number, index, answer, name)
        slots.move_to_end(slot)
        if self._large:
            self._large_bytes -= self._large.pop(slot, 0)
        if len(answer) > SMALL_BYTES:
            self._add_large(slot, len(answer))
        if len(slots) > MAX_SLOTS:
            oldest, (_, self._horizon, _, _) = slots.popitem(last=False)
            self._large_bytes -= self._large.pop(oldest, 0)

    def _add_large(self, slot: int, size_bytes: int) -> None:
        self._large[slot] = size_bytes
        self._large_bytes += size_bytes
        while self._large_bytes > MAX_LARGE_BYTES:
            oldest, freed_bytes = self._large.popitem(last=False)
            self._large_bytes -= freed_bytes
            self._slots[oldest] = (*self._slots[oldest][:2], FORGOTTEN, None)

    def dump(self) -> bytes:
        """Return the whole table."""
        return pickle.dumps((self._horizon, [(slot, last[:3]) for slot, last in self._slots.items()]), PROTOCOL)

    def load(self, data: bytes) -> None:
        """Replace the table with the result of `dump`."""
        self._horizon, slots = pickle.loads(data)
        self._slots = OrderedDict((slot, (number, index, answer, None)) for slot, (number, index, answer) in slots)
        self._large = OrderedDict((slot, len(last[2])) for slot, last in slots if len(last[2]) > SMALL_BYTES)
        self._large_bytes = sum(self._large.values())
