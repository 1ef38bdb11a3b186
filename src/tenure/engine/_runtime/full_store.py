"""Reports a store that has reached its limit, or is about to: once in the log, and as a notice while it lasts.

A transaction that would pass the limit is undone as a whole. So a store may refuse every write and still stay just
below its limit, and the report begins a little earlier. What eviction could free does not count, since a
cache is always full.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from tenure._process.fork_gate import get_logger
from tenure._store.machine import KeyValueMachine
from tenure._store.usage import evicted_keys_of, lasting_bytes_of, memory_of
from tenure.engine.protocol import Notice

if TYPE_CHECKING:
    from collections.abc import Iterable

__all__: list[str] = []

logger = get_logger("tenure.engine")

FULL = 0.95  # of the limit
CALM = 0.9  # the log reports a full store again only after its use has dropped below this share


class StoreUse(NamedTuple):
    """The memory of one group's store. `is_set`: the limit is `max_memory_bytes`, and not that of its addresses."""

    group: int
    used_bytes: int
    limit_bytes: int
    is_set: bool
    evictable_bytes: int

    @property
    def share(self) -> float:
        """How much of the limit is used by what cannot be evicted."""
        return (self.used_bytes - self.evictable_bytes) / self.limit_bytes

    def explained(self, member_id: int) -> str:
        """What a full store means, and the remedy."""
        of_group = f" in group {self.group}" if self.group else ""
        limit, remedy = "that its addresses can hold", "spread them over more groups"
        if self.is_set:
            limit, remedy = "of max_memory_bytes", "restart the members with a higher limit"
        return (
            f"the store of member {member_id}{of_group} uses {self.used_bytes:,} of the {self.limit_bytes:,} bytes "
            f"{limit}; at that limit, writes that make it larger are refused: delete keys, or {remedy}"
        )


def fullest(machines: Iterable[object]) -> StoreUse | None:
    """The store that is closest to its limit, given each group's state machine. None if they are no stores."""
    uses = []
    for group, machine in enumerate(machines):
        if isinstance(machine, KeyValueMachine):
            used, setting, capacity = memory_of(machine)
            evictable = max(used - lasting_bytes_of(machine), 0)
            uses.append(StoreUse(group, used, min(setting, capacity), setting <= capacity, evictable))
    return max(uses, key=lambda use: use.share, default=None)


def evicted_keys(machines: Iterable[object]) -> int:
    """How many keys this member has evicted as the leader of any group."""
    return sum(evicted_keys_of(machine) for machine in machines if isinstance(machine, KeyValueMachine))


class FullStore:
    """Watches the stores of one member. `check` is for one thread, `notices` for any."""

    def __init__(self, member_id: int, machines: Iterable[object]) -> None:
        self._member_id = member_id
        self._machines = tuple(machines)
        self._reported = False

    def notices(self) -> tuple[Notice, ...]:
        """A notice while a store is full."""
        use = fullest(self._machines)
        if use is None or use.share < FULL:
            return ()
        return (Notice("store_full", (self._member_id,), use.explained(self._member_id)),)

    def check(self) -> None:
        """Log when a store has become full, and when that is over."""
        use = fullest(self._machines)
        if use is None:
            return
        about = {"member": self._member_id, "group": use.group, "used": use.used_bytes, "limit": use.limit_bytes}
        if use.share >= FULL and not self._reported:
            self._reported = True
            logger.warning("%s", use.explained(self._member_id), extra=about | {"event": "store_full"})
        elif use.share < CALM and self._reported:
            self._reported = False
            logger.info(
                "the store of member %d has free space again", self._member_id, extra=about | {"event": "store_free"}
            )
