"""`Lengths`: finds a read that adds to an attribute, as a lookup in a `defaultdict` does.

Such a read changes only its own member. The apply thread compares the lengths of the attributes before and after
readers had their turn, so reads pay nothing for it.
"""

from __future__ import annotations

import collections
import itertools
from typing import TYPE_CHECKING

from tenure._process.fork_gate import get_logger

if TYPE_CHECKING:
    from collections.abc import Sized

__all__ = ["CONTAINERS", "LENGTHS", "Lengths"]

logger = get_logger("tenure.replicated")

CONTAINERS = (dict, list, set, collections.deque, bytearray)
LENGTHS = frozenset(cls.__len__ for cls in CONTAINERS)  # a subclass's own method may be slow, or raise
MAX_ATTRIBUTES = 64  # it runs for each batch of calls


class Lengths:
    """Only the apply thread uses it."""

    def __init__(self, owner: object) -> None:
        self._owner = owner
        self._containers: list[Sized] = []
        self._lengths: list[int] = []
        self._has_reported = False

    def note(self) -> None:
        """Call when the state is whole, and no reader is inside."""
        if not self._has_reported:
            values = itertools.islice(vars(self._owner).values(), MAX_ATTRIBUTES)
            self._containers = [
                one for one in values if issubclass(type(one), CONTAINERS) and type(one).__len__ in LENGTHS
            ]
            self._lengths = list(map(len, self._containers))

    def check(self) -> None:
        """Log an error, once, if a length has changed since `note`."""
        if list(map(len, self._containers)) == self._lengths:
            return
        changed = {id(one) for one, length in zip(self._containers, self._lengths, strict=True) if len(one) != length}
        names = [name for name, value in dict(vars(self._owner)).items() if id(value) in changed]
        self._has_reported, self._containers, self._lengths = True, [], []
        logger.error(
            "%s.%s has changed outside a command, so this member now differs from the others. A function given to read "
            "must change nothing: look into a defaultdict with get() or `in`, and return copies of containers",
            type(self._owner).__name__,
            " and ".join(names),
            extra={"event": "changed_by_read"},
        )
