"""`ReadSet`: what a client has read in one group, in the form in which a member checks it."""

from dataclasses import dataclass
lazy from collections.abc import Mapping, Sequence

from tenure._api.codec import transaction
from tenure._api.cross_group.turn_ranges import range_of_key
lazy from tenure._api.cross_group.turn_ranges import KeyRange

type CountedRange = tuple[bytes, bytes | None, int]  # the bounds, and the number of keys


@dataclass(slots=True)
class ReadSet:
    """Keys and ranges, and what the client has found there.

    Attributes:
        version: a version of the group at which all of that was true.
        keys: for each key, whether it existed.
    """

    version: int
    keys: Mapping[bytes, bool]
    ranges: Sequence[CountedRange] = ()

    def encode(self) -> bytes:
        """Return the read set as a transaction without writes."""
        return transaction.encode(0, self.version, dict(self.keys), list(self.ranges), {})

    def range_at(self, position: int) -> KeyRange:
        """Return the read that a member identifies by `position`, as a range."""
        return [*map(range_of_key, self.keys), *((first, end) for first, end, _ in self.ranges)][position]

    def key_at(self, position: int) -> bytes | None:
        """Return the key, or the start of the range, that a member identifies by `position`."""
        reads = [*self.keys, *(first for first, _, _ in self.ranges)]
        return reads[position] if 0 <= position < len(reads) else None


def claim_wait_command(bounds: KeyRange) -> list[bytes]:
    """Return a query that the leader answers once no key within `bounds` is claimed by a transaction over groups."""
    return [b"TENURE.READ", NO_READ_SET, bounds[0], bounds[1] or b"", b"+", b"0"]


NO_READ_SET = ReadSet(0, {}).encode()
