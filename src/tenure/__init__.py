"""tenure: a Raft-replicated, linearizable store inside a Python server.

    import tenure

    with tenure.open("data") as store:
        store["greeting"] = b"hello"

Importing this package loads only the standard library. The compiled core is loaded on first use.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from tenure import errors
from tenure._version import __version__
from tenure.errors import TenureError

if TYPE_CHECKING:
    from tenure.config import Config
    from tenure.coordinator.keyvalue import AsyncKeyValue, KeyValue
    from tenure.coordinator.locks import AsyncLock, Lock
    from tenure.coordinator.remote import connect
    from tenure.coordinator.services.limits import Decision
    from tenure.coordinator.services.schedules import LastRun, Run, Schedule
    from tenure.coordinator.snapshots import Snapshot
    from tenure.coordinator.store import Store, open  # noqa: A004 - as in shelve, dbm and gzip
    from tenure.coordinator.transactions import Transaction
    from tenure.coordinator.watching import Change

__all__ = [
    "AsyncKeyValue",
    "AsyncLock",
    "Change",
    "Config",
    "Decision",
    "KeyValue",
    "LastRun",
    "Lock",
    "Run",
    "Schedule",
    "Snapshot",
    "Store",
    "TenureError",
    "Transaction",
    "__version__",
    "connect",
    "errors",
    "open",
]

_MODULE_OF = {
    "AsyncKeyValue": "tenure.coordinator.keyvalue",
    "AsyncLock": "tenure.coordinator.locks",
    "Change": "tenure.coordinator.watching",
    "Config": "tenure.config",
    "Decision": "tenure.coordinator.services.limits",
    "KeyValue": "tenure.coordinator.keyvalue",
    "LastRun": "tenure.coordinator.services.schedules",
    "Lock": "tenure.coordinator.locks",
    "Run": "tenure.coordinator.services.schedules",
    "Schedule": "tenure.coordinator.services.schedules",
    "Snapshot": "tenure.coordinator.snapshots",
    "Store": "tenure.coordinator.store",
    "Transaction": "tenure.coordinator.transactions",
    "connect": "tenure.coordinator.remote",
    "open": "tenure.coordinator.store",
}

if not TYPE_CHECKING:  # a type checker would accept every misspelt name

    def __getattr__(name: str) -> object:
        """Import a public name on first use."""
        if name not in _MODULE_OF:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        if name in {"Store", "open"}:
            import_module("tenure._installation").require_compiled_core()
        return getattr(import_module(_MODULE_OF[name]), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
