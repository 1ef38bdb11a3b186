"""What a watcher reports: every change of a key, once and in order.

A position in the sequence of changes means the same on all members. So a watcher can continue on another member, or
after a restart. A position beyond the store's version comes from other data, as before a restore, and is refused.
"""

from __future__ import annotations

from typing import Any, NamedTuple, TypeAlias

from tenure._api.json_values import from_json
from tenure._compat.pickles import pickled_as_part_of

__all__ = ["Change", "Cursor"]

Cursor: TypeAlias = "int | tuple[int, int]"


@pickled_as_part_of("tenure.coordinator")
class Change(NamedTuple):
    """A change of a key: a new value, a new TTL, or its deletion.

    Attributes:
        key: the key.
        value: the new value; None if the key is gone.
        version: the version that the write produced, shared by all its changes.
        number: the position of this change within that write.
    """

    key: bytes
    value: bytes | None
    version: int
    number: int

    @property
    def json(self) -> Any:
        """The new value, decoded from JSON; None if the key was deleted."""
        return from_json(self.key, self.value)

    @property
    def place(self) -> tuple[int, int]:
        """The cursor for resuming after this change: `watch(after=change.place)`."""
        return self.version, self.number
