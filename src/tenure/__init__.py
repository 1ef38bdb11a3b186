"""tenure: a Raft-replicated, linearizable store inside a Python server.

    import tenure

    with tenure.open("data") as store:
        store["greeting"] = b"hello"

Importing this package loads only the standard library. The compiled core is loaded on first use.
"""

from typing import TYPE_CHECKING, Any

from tenure import errors
from tenure._version import __version__
from tenure.errors import TenureError

if TYPE_CHECKING:
    from tenure.config import Config
    from tenure.coordinator.remote import connect
    from tenure.coordinator.store import Store, open  # noqa: A004 - as in shelve, dbm and gzip

__all__ = ["Config", "Store", "TenureError", "__version__", "connect", "errors", "open"]


def __getattr__(name: str) -> Any:
    """Import the public names lazily, on first use."""
    if name == "Config":
        from tenure.config import Config

        return Config
    if name == "connect":
        from tenure.coordinator.remote import connect

        return connect
    if name in {"Store", "open"}:
        from tenure._installation import require_compiled_core

        require_compiled_core()
        from tenure.coordinator import store

        return getattr(store, name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
