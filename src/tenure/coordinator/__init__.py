"""The application-facing API: stores, transactions, locks and watches. A `Coordinator` wraps one group's engine."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tenure._store.machine import KeyValueMachine
    from tenure.coordinator.coordinator import Coordinator
    from tenure.coordinator.keyvalue import AsyncKeyValue, KeyValue
    from tenure.coordinator.locks import AsyncLock, Lock
    from tenure.coordinator.services.limits import Decision
    from tenure.coordinator.services.schedules import LastRun, Run, Schedule
    from tenure.coordinator.sharded import ShardedCoordinator, ShardedKeyValue
    from tenure.coordinator.snapshots import Snapshot
    from tenure.coordinator.transactions import Transaction
    from tenure.coordinator.watching import Change

__all__ = [
    "AsyncKeyValue",
    "AsyncLock",
    "Change",
    "Coordinator",
    "Decision",
    "KeyValue",
    "KeyValueMachine",
    "LastRun",
    "Lock",
    "Run",
    "Schedule",
    "ShardedCoordinator",
    "ShardedKeyValue",
    "Snapshot",
    "Transaction",
]

MODULE_OF = {
    "AsyncKeyValue": "keyvalue",
    "AsyncLock": "locks",
    "Change": "watching",
    "Coordinator": "coordinator",
    "Decision": "services.limits",
    "KeyValue": "keyvalue",
    "LastRun": "services.schedules",
    "Lock": "locks",
    "Run": "services.schedules",
    "Schedule": "services.schedules",
    "ShardedCoordinator": "sharded",
    "ShardedKeyValue": "sharded",
    "Snapshot": "snapshots",
    "Transaction": "transactions",
}


def __getattr__(name: str) -> Any:
    """Import the names that need compiled code lazily, on first use."""
    if name in MODULE_OF:
        return getattr(import_module(f"tenure.coordinator.{MODULE_OF[name]}"), name)
    if name == "KeyValueMachine":
        from tenure._store.machine import KeyValueMachine

        return KeyValueMachine
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
