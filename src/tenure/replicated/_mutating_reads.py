"""Detects reads that accidentally modify the state, such as a lookup in a `defaultdict`.

Such a read changes the state on one member only. The apply thread compares the attributes' lengths before and after
readers run, so the check adds no overhead to the reads themselves.
"""

from __future__ import annotations

import collections
import itertools
from typing import TYPE_CHECKING

from tenure._process.fork_gate import get_logger

if TYPE_CHECKING:
    from collections.abc import Sized

__all__ = ["BUILTIN_LEN_METHODS", "CONTAINERS", "LengthTracker"]

logger = get_logger("tenure.replicated")

CONTAINERS = (dict, list, set, collections.deque, bytearray)
BUILTIN_LEN_METHODS = frozenset(cls.__len__ for cls in CONTAINERS)  # an overridden `__len__` might be slow or raise
MAX_ATTRIBUTES = 64  # keeps the check cheap, since it runs for every batch


class LengthTracker:
    """Tracks the lengths of an object's container attributes. Used only by the apply thread."""

    def __init__(self, owner: object) -> None:
        self._owner = owner
        self._containers: list[Sized] = []
        self._lengths: list[int] = []
        self._has_reported = False

    def note(self) -> None:
        """Record the current lengths. The state must be consistent, and no reader may be running."""
        if not self._has_reported:
            values = itertools.islice(vars(self._owner).values(), MAX_ATTRIBUTES)
            self._containers = [
                value
                for value in values
                if issubclass(type(value), CONTAINERS) and type(value).__len__ in BUILTIN_LEN_METHODS
            ]
            self._lengths = list(map(len, self._containers))

    def check(self) -> None:
        """Log an error, once, if a length has changed since `note`."""
        if list(map(len, self._containers)) == self._lengths:
            return
        changed = {
            id(container)
            for container, length in zip(self._containers, self._lengths, strict=True)
            if len(container) != length
        }
        names = [name for name, value in dict(vars(self._owner)).items() if id(value) in changed]
        self._has_reported, self._containers, self._lengths = True, [], []
        logger.error(
            "%s.%s has changed outside a command, so this member now differs from the others. A function passed to "
            "read() must not change the state: access a defaultdict with get() or `in`, and return copies of "
            "containers",
            type(self._owner).__name__,
            " and ".join(names),
            extra={"event": "changed_by_read"},
        )
