"""What a watcher reports: every change of a key, once and in order.

A place in the sequence of changes means the same on all members. So a watcher can continue on another member, or after
a restart.
"""

from __future__ import annotations

from typing import Any, NamedTuple, TypeAlias

from tenure.coordinator.json_values import from_json

__all__ = ["Change", "Place"]

Place: TypeAlias = "int | tuple[int, int]"


class Change(NamedTuple):
    """A key that was given a value, or another life, or was taken away.

    Attributes:
        key: the key.
        value: what it has since; None: it is gone.
        version: which state this made. All that was changed at once has the same.
        number: which of the changes that were made at once.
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
        """Where to go on behind this change: `watch(after=change.place)`."""
        return self.version, self.number
