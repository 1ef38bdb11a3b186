"""`open_postgresql`: what `tenure.open` does with a URL of PostgreSQL."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any

from tenure._postgresql.address import Address
from tenure._postgresql.backend import InstanceBackend, await_first_copy
from tenure._postgresql.instance import Terms
from tenure._postgresql.leases import checked_prefixes
from tenure.config import as_seconds, refuse
from tenure.store import Store

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from tenure._api.commands import Key
    from tenure.config import Duration

__all__ = ["CALL_S", "PostgresStore", "open_postgresql", "terms_of"]

CALL_S = 10.0
FAILOVER_PAUSE_S = 12.0  # covers the default TTL of a lock
NO_MEMBER = "a store in PostgreSQL has no `{}`, since it has no members"


def terms_of(
    source: str | Callable[[], Any],
    name: str | None = None,
    read_mostly: Iterable[Key] | None = None,
    failover_pause_s: Duration | None = None,
) -> Terms:
    """Check the arguments of `tenure.open`. None stands for the default."""
    pause_s = FAILOVER_PAUSE_S if failover_pause_s is None else as_seconds("failover_pause_s", failover_pause_s)
    if not 0 <= pause_s < math.inf:
        raise refuse("failover_pause_s", f"{failover_pause_s!r} is not a time from 0 on")
    address = Address(source, "default" if name is None else name)
    return Terms(address, checked_prefixes(() if read_mostly is None else read_mostly), min(pause_s, 1e9))


class PostgresStore(Store):
    """A store whose copy is in this process. It survives forks."""

    _backend: InstanceBackend

    def __init__(self, terms: Terms, timeout_s: float = CALL_S) -> None:
        self._address = terms.address
        backend = InstanceBackend(terms, timeout_s)
        try:
            await_first_copy(backend.instance)
        except BaseException:
            backend.close(graceful=False)
            raise
        self._own(backend)

    @property
    def engine(self) -> Any:  # type: ignore[override]
        """Only a member has one."""
        raise AttributeError(NO_MEMBER.format("engine"))

    @property
    def coordinator(self) -> Any:  # type: ignore[override]
        """Only a member has one."""
        raise AttributeError(NO_MEMBER.format("coordinator"))

    def __repr__(self) -> str:
        return f"<Store: {self._address}>"


def open_postgresql(
    url: str | Callable[[], Any],
    *,
    name: str | None = None,
    read_mostly: Iterable[Key] | None = None,
    failover_pause_s: Duration | None = None,
    timeout: Duration = CALL_S,
) -> Store:
    """Open a store that this process does not share."""
    return PostgresStore(terms_of(url, name, read_mostly, failover_pause_s), as_seconds("timeout", timeout))
