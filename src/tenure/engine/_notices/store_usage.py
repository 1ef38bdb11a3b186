"""Warns when a store is at or near its memory limit. Logs once, and shows a notice until space is freed.

The warning threshold is slightly below the limit. This is because a transaction that would exceed the limit is rolled
back entirely, so a store can reject every write without ever reaching its limit. Evictable data does not count, since
it is normal for a cache to be full.
"""

from typing import NamedTuple
lazy from collections.abc import Container, Iterable

from tenure._process.fork_gate import get_logger
from tenure._store.machine import KeyValueMachine
from tenure._store.usage import evicted_keys_of, lasting_bytes_of, memory_of, pins_of
from tenure.engine.protocol import Notice

logger = get_logger("tenure.engine")

WARN_FRACTION = 0.95  # the fraction of the limit at which a store counts as full
REARM_FRACTION = 0.9  # warn again only after usage has dropped below this fraction


class StoreUse(NamedTuple):
    """A store's memory usage. The limit is `max_memory_bytes` if `is_set`, otherwise what its address space holds."""

    group: int
    used_bytes: int
    limit_bytes: int
    is_set: bool
    evictable_bytes: int

    @property
    def share(self) -> float:
        """The fraction of the limit taken by data that cannot be evicted."""
        return (self.used_bytes - self.evictable_bytes) / self.limit_bytes

    def explained(self, member_id: int, default_limits: Container[int] = ()) -> str:
        """Format the warning for a full store. One of `default_limits` applies if no limit is set."""
        of_group = f" in group {self.group}" if self.group else ""
        limit, remedy = "that its address space can hold", "spread the keys over more groups"
        if self.limit_bytes in default_limits:
            limit, remedy = (
                "that safely fit into its machine or container",
                "give it more memory, or set max_memory_bytes",
            )
        elif self.is_set:
            limit, remedy = "allowed by max_memory_bytes", "restart the members with a higher limit"
        return (
            f"the store of member {member_id}{of_group} uses {self.used_bytes:,} of the {self.limit_bytes:,} bytes "
            f"{limit}; at that limit, writes that make it larger are refused: delete keys, or {remedy}"
        )


def fullest_store_usage(machines: Iterable[object]) -> StoreUse | None:
    """Return the usage of the store that is closest to its limit, or None if no machine is a key-value store."""
    uses = []
    for group, machine in enumerate(machines):
        if isinstance(machine, KeyValueMachine):
            used, setting, capacity = memory_of(machine)
            evictable = max(used - lasting_bytes_of(machine), 0)
            uses.append(StoreUse(group, used, min(setting, capacity), setting <= capacity, evictable))
    return max(uses, key=lambda use: use.share, default=None)


def evicted_keys(machines: Iterable[object]) -> int:
    """Count the keys that this member has evicted as the leader of any group."""
    return sum(evicted_keys_of(machine) for machine in machines if isinstance(machine, KeyValueMachine))


def pin_counts(machines: Iterable[object]) -> dict[str, int]:
    """Count the states that this member has pinned for clients, and the pins that it has dropped early."""
    counts = [pins_of(machine) for machine in machines if isinstance(machine, KeyValueMachine)]
    return {"kept": sum(kept for kept, _ in counts), "dropped": sum(dropped for _, dropped in counts)}


class StoreUsageMonitor:
    """Monitors the memory usage of a member's stores. `notices` is thread-safe, but `check` is not."""

    def __init__(self, member_id: int, machines: Iterable[object], default_limits: Container[int] = ()) -> None:
        self._member_id = member_id
        self._default_limits = default_limits
        self._machines = tuple(machines)
        self._reported = False

    def notices(self) -> tuple[Notice, ...]:
        """Return a notice if a store is full."""
        use = fullest_store_usage(self._machines)
        if use is None or use.share < WARN_FRACTION:
            return ()
        return (Notice("store_full", (self._member_id,), use.explained(self._member_id, self._default_limits)),)

    def check(self) -> None:
        """Log when a store fills up, and when it has free space again."""
        use = fullest_store_usage(self._machines)
        if use is None:
            return
        extra = {"member": self._member_id, "group": use.group, "used": use.used_bytes, "limit": use.limit_bytes}
        if use.share >= WARN_FRACTION and not self._reported:
            self._reported = True
            logger.warning(
                "%s", use.explained(self._member_id, self._default_limits), extra=extra | {"event": "store_full"}
            )
        elif use.share < REARM_FRACTION and self._reported:
            self._reported = False
            logger.info(
                "the store of member %d has free space again", self._member_id, extra=extra | {"event": "store_free"}
            )
