"""`Pin`: asks a member to keep the state that a reader has seen, and to answer its later reads from there.

The request follows the read set. A member that lacks the state checks the read set against its newest one instead, so a
pin only prevents conflicts, and no result depends on it. `_redis/commands/own_reads.pyx` has the format.
"""

import struct
from typing import Any, NamedTuple

PIN_ON_MEMBER, PIN_ON_LEADER = 1, 2  # `PinLocation`
NOT_NEEDED, FOR_READ, FOR_PAGE, FOR_LOOP = range(4)  # `PinDuration`
KEPT, ASK_AGAIN = 1, 2  # `PinOutcome`
MAX_REPEATS = 2
REQUEST = struct.Struct("<q4B")


class Durations(NamedTuple):
    """How long the state is needed after a read, depending on how its page ends."""

    after_last: int  # also after a read that returns no page
    after_full: int  # the page has as many keys as were asked for
    after_cut: int  # the member has ended the page early


SNAPSHOT = Durations(FOR_READ, FOR_READ, FOR_LOOP)
SNAPSHOT_LISTING = Durations(FOR_READ, FOR_LOOP, FOR_LOOP)
LISTING = Durations(NOT_NEEDED, NOT_NEEDED, FOR_PAGE)
LONG_LISTING = Durations(NOT_NEEDED, NOT_NEEDED, FOR_LOOP)
WHOLE_RANGE = Durations(FOR_PAGE, FOR_PAGE, FOR_PAGE)


class PinnedRead(list[bytes]):
    """A command that asks for a pin."""

    __slots__ = ("pin",)
    pin: Pin


class Pin:
    """What one reader knows about its pin in one group.

    Attributes:
        is_kept: whether the last reply has said that the state is pinned.
        time_ms: the group's time at the first reply, or 0. Keys that expire later stay readable.
        member: the one that has answered last, if the backend can choose among several.
    """

    __slots__ = ("_location", "_repeats", "is_kept", "member", "time_ms")

    def __init__(self, location: int) -> None:
        self._location, self._repeats = location, 0
        self.is_kept, self.time_ms = False, 0
        self.member: Any = None

    def command(self, name: bytes, read_set: bytes, arguments: list[bytes], durations: Durations) -> list[bytes]:
        """Return TENURE.READ or TENURE.LOOK, with a request for this pin."""
        command = PinnedRead([name, read_set + REQUEST.pack(self.time_ms, *durations, self._location), *arguments])
        command.pin = self
        return command

    def accept(self, time_ms: int, outcome: int) -> bool:
        """Record a reply. Returns False if the read should be repeated, because its state could not be pinned yet."""
        self.time_ms, self.is_kept = time_ms, outcome == KEPT
        self._repeats = self._repeats + 1 if outcome == ASK_AGAIN and self._repeats < MAX_REPEATS else 0
        return not self._repeats
