"""Deduplicates requests, so that each takes effect once even if it appears in the log several times.

Each request has a *slot* (a random id, used for one request at a time) and a sequence number within that slot. The
table stores the latest number and answer for each slot, and evicts the oldest slot when it is full. The *horizon* is
the highest log index of any evicted request.

A request also carries `after_index`, an index that was already applied when the request was first sent, so every copy
of the request comes later in the log. If the slot is unknown and `after_index >= horizon`, no copy can have been
evicted, so the request is new. With a lower `after_index`, the request may already have run, and is rejected as too
old. Slots are evicted by count and never by size, because pickle sizes may differ between members.
"""

import pickle
from collections import OrderedDict
lazy from collections.abc import Callable

from tenure.replicated._appendix import PICKLE_PROTOCOL
from tenure.replicated._checks import answer_checksum, has_answer_mismatch, is_checksum_mismatch
from tenure.replicated._outcomes import FORGOTTEN

__all__ = ["FORGOTTEN", "AnswerTable"]

# MAX_SLOTS affects which requests are rejected as too old, so it must be the same in every version of tenure.
MAX_SLOTS = 65_536
SMALL_ANSWER_BYTES = 256
MAX_LARGE_BYTES = 32 << 20  # limits the total size of all answers larger than `SMALL_ANSWER_BYTES`


class AnswerTable:
    """The last answer for each slot. Part of the replicated state, and used only by the apply thread."""

    def __init__(self, report: Callable[[int, str | None], None] = lambda *_: None) -> None:
        """`report` is called with the index and command name when an answer differs from what the caller received."""
        self._report = report
        # slot -> (number, index, answer, command name), oldest first. Snapshots omit the command name.
        self._slots: OrderedDict[int, tuple[int, int, bytes, str | None]] = OrderedDict()
        self._large: OrderedDict[int, int] = OrderedDict()  # the size of each large answer, by slot
        self._large_bytes = 0
        self._evicted_up_to_index = 0

    @property
    def size_bytes(self) -> int:
        """An estimate of the size of `dump`, on the high side."""
        return len(self._slots) * SMALL_ANSWER_BYTES + self._large_bytes

    def find(self, slot: int, number: int, after_index: int) -> bytes | None:
        """Return the answer for a duplicate or outdated request, or None if the request is new."""
        last = self._slots.get(slot)
        if last is None:
            return FORGOTTEN if after_index < self._evicted_up_to_index else None
        if number > last[0]:
            if has_answer_mismatch(number, last[0], last[2]):
                self._report(last[1], last[3])
            return None
        return last[2] if number == last[0] else FORGOTTEN

    def compare(self, slot: int, other: AnswerTable) -> None:
        """Report a mismatch if `other` has a different answer to the slot's last request."""
        own, theirs = self._slots.get(slot), other._slots.get(slot)
        if (
            own is not None
            and theirs is not None
            and own[0] == theirs[0]
            and is_checksum_mismatch(answer_checksum(theirs[2]), own[2])
        ):
            self._report(own[1], own[3])

    def add(self, slot: int, number: int, index: int, answer: bytes, name: str | None = None) -> None:
        """Store the answer to the request that ran at `index`."""
        slots = self._slots
        slots[slot] = (number, index, answer, name)
        slots.move_to_end(slot)
        if self._large:
            self._large_bytes -= self._large.pop(slot, 0)
        if len(answer) > SMALL_ANSWER_BYTES:
            self._add_large(slot, len(answer))
        if len(slots) > MAX_SLOTS:
            oldest, (_, self._evicted_up_to_index, _, _) = slots.popitem(last=False)
            self._large_bytes -= self._large.pop(oldest, 0)

    def _add_large(self, slot: int, size_bytes: int) -> None:
        self._large[slot] = size_bytes
        self._large_bytes += size_bytes
        while self._large_bytes > MAX_LARGE_BYTES:
            oldest, freed_bytes = self._large.popitem(last=False)
            self._large_bytes -= freed_bytes
            self._slots[oldest] = (*self._slots[oldest][:2], FORGOTTEN, None)

    def dump(self) -> bytes:
        """Serialise the table."""
        return pickle.dumps(
            (self._evicted_up_to_index, [(slot, last[:3]) for slot, last in self._slots.items()]), PICKLE_PROTOCOL
        )

    def load(self, data: bytes) -> None:
        """Replace the table with the result of `dump`."""
        self._evicted_up_to_index, slots = pickle.loads(data)
        self._slots = OrderedDict((slot, (number, index, answer, None)) for slot, (number, index, answer) in slots)
        self._large = OrderedDict((slot, len(last[2])) for slot, last in slots if len(last[2]) > SMALL_ANSWER_BYTES)
        self._large_bytes = sum(self._large.values())
