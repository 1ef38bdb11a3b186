"""A turn's name, and its *cover* (`TurnRanges`): the keys whose writes it holds back. See `_store/turns.pyx`."""

import hashlib
import struct
from bisect import bisect_right
from itertools import accumulate, pairwise
from typing import NamedTuple
lazy from collections.abc import Iterable

type KeyRange = tuple[bytes, bytes | None]  # the first key, and the end or None

TURN_PREFIX = b"\0turn:"
DIGEST_BYTES = 8
TURN_NAME_BYTES = len(TURN_PREFIX) + DIGEST_BYTES
TURN_ENDED = 4  # the status of a commit that has succeeded, and has released its turn
MAX_TURN_MS = 2000
MAX_COVER_BYTES = 1 << 20
OWN_PREFIX = b"tenure:"  # no turn covers these keys
EXCLUSIVE, ORDINARY = b"\0", b"\1"  # the last byte of a turn's note; release c2fd04af always writes the first
HEADER = struct.Struct("<BI")


def turn_name(key: bytes) -> bytes:
    """Return the name of the lock on which the transactions queue that have conflicted on `key`."""
    return TURN_PREFIX + hashlib.sha256(key).digest()[:DIGEST_BYTES]


def is_turn_name(name: bytes) -> bool:
    return len(name) == TURN_NAME_BYTES and name.startswith(TURN_PREFIX)


def range_of_key(key: bytes) -> KeyRange:
    return key, key + b"\0"


class TurnRanges(NamedTuple):
    """A set of keys of one database. The ascending `bounds` alternately begin and end a range."""

    database: int
    bounds: tuple[bytes, ...] = ()

    @classmethod
    def decode(cls, note: bytes) -> TurnRanges:
        """The inverse of `encode`."""
        database, count = HEADER.unpack_from(note)
        offsets = struct.unpack_from(f"<{count + 1}I", note, HEADER.size)
        return cls(database, tuple(note[first:end] for first, end in pairwise(offsets)))

    def encode(self, *, is_exclusive: bool = True) -> bytes:
        """Return the note of a turn with this cover. An ordinary turn delays only commits that have read something."""
        count = len(self.bounds)
        offsets = accumulate(map(len, self.bounds), initial=HEADER.size + 4 * (count + 1))
        table = struct.pack(f"<{count + 1}I", *offsets)
        kind = EXCLUSIVE if is_exclusive else ORDINARY
        return b"".join([HEADER.pack(self.database, count), table, *self.bounds, kind])

    def contains(self, key: bytes) -> bool:
        """Whether a write to `key` must wait."""
        return bisect_right(self.bounds, key) % 2 == 1 and not key.startswith(OWN_PREFIX)

    def extended(self, ranges: Iterable[KeyRange]) -> TurnRanges:
        """Return the union of this cover and `ranges`."""
        own = zip(self.bounds[::2], [*self.bounds[1::2], None], strict=False)
        bounds: list[bytes] = []
        for first, end in sorted([*own, *ranges], key=lambda key_range: key_range[0]):
            if end is not None and end <= first:
                continue
            if not bounds or first > bounds[-1]:
                bounds += [first, first]
            if end is None:
                bounds.pop()
                break
            bounds[-1] = max(bounds[-1], end)
        return TurnRanges(self.database, tuple(bounds))
