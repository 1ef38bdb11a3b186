"""`Footprint`: what a client has read in one group, in the form in which a member checks it."""

from dataclasses import dataclass
lazy from collections.abc import Mapping, Sequence

from tenure._api.codec import transaction

type CountedRange = tuple[bytes, bytes | None, int]  # the bounds, and the number of keys


@dataclass(slots=True)
class Footprint:
    """Keys and ranges, and what the client has found there.

    Attributes:
        version: a version of the group at which all of that was true.
        keys: for each key, whether it existed.
    """

    version: int
    keys: Mapping[bytes, bool]
    ranges: Sequence[CountedRange] = ()

    def encode(self) -> bytes:
        """Return the footprint as a transaction without writes."""
        return transaction.encode(0, self.version, dict(self.keys), list(self.ranges), {})

    def key_at(self, position: int) -> bytes | None:
        """Return the key, or the start of the range, that a member identifies by `position`."""
        reads = [*self.keys, *(first for first, _, _ in self.ranges)]
        return reads[position] if 0 <= position < len(reads) else None
