"""What an adapter written in Python needs from the store: ordered keys and values, read and changed by functions.

A function receives one state and reads local memory, so it never waits and never sees half a change. A `Space` may run
it several times, so it must have no effects except its result and what it writes through its `Writer`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol, TypeVar, cast

from tenure._process.fork_gate import get_logger
from tenure.config import Config
from tenure.engine.protocol import State, healthy

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from tenure._api.transactions import Transactions
    from tenure.coordinator.coordinator import Coordinator
    from tenure.engine.protocol import Engine

__all__ = ["OWN", "Reader", "Space", "StoreSpace", "Writer"]

T = TypeVar("T")

logger = get_logger("tenure.dynamodb")

OWN = 16  # the database that no Redis client can select or flush


class Reader(Protocol):
    """One instant of the state."""

    def get(self, key: bytes) -> bytes | None:
        """The value of `key`, or None."""
        ...

    def items(
        self, first: bytes = b"", end: bytes | None = None, *, backwards: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Keys and values with first <= key < end, in the order of their bytes."""
        ...


class Writer(Reader, Protocol):
    """One instant of the state and what was written since, which its own reads see."""

    def put(self, key: bytes, value: bytes, ttl_ms: int = 0) -> None:
        """Set `key`, with a TTL of `ttl_ms` milliseconds if the space `expires`; 0: no TTL."""
        ...

    def delete(self, key: bytes) -> None:
        """Drop `key`; one that is not there is fine."""
        ...


class Space(Protocol):
    """Ordered keys and values, replicated."""

    @property
    def leads(self) -> bool:
        """Whether this member believes that it leads, and so should do the group's background work."""
        ...

    def instant(self, *, consistent: bool = True) -> Reader | None:
        """Return the newest state, or a recent one if not `consistent`. None if that needs waiting: see `read`."""
        ...

    async def read(self, function: Callable[[Reader], T], *, consistent: bool = True) -> T:
        """Run `function` on the newest state, or on a recent one if not `consistent`, and return its result.

        Raises:
            TenureError: the state cannot be read now; or whatever `function` raises.
        """
        ...

    async def write(self, function: Callable[[Writer], T]) -> T:
        """Run `function` as a transaction, and return its result.

        It may be called again after a conflict. An exception that it raises reflects one consistent state, like its
        return value, and nothing is written.

        Raises:
            OutcomeUnknown: it may have been carried out.
            Refused: it was not; or whatever `function` raises.
        """
        ...


class OwnStore(Protocol):
    """A `Store` that is not shared. Its engine changes when its member is opened again."""

    @property
    def engine(self) -> Engine: ...
    @property
    def transactions(self) -> Transactions: ...


class StoreSpace:
    """A database of the replicated store as a `Space`. From any event loop.

    Keys that begin with a zero byte are the store's own in `OWN`; adapters stay apart by how their keys begin.

    Attributes:
        expires: whether keys can have a TTL. Spaces without this attribute need not know `ttl_ms`.
    """

    expires = True

    def __init__(self, coordinator: Coordinator | OwnStore, database: int = OWN) -> None:
        """Over a `Store`, the space follows a member that is opened again."""
        self._owner = coordinator
        self._transactions: Transactions = cast("OwnStore", getattr(coordinator, "kv", coordinator)).transactions
        self._database = database
        if (groups := len(getattr(coordinator.engine, "groups", ()))) > 1:
            logger.warning(
                "DynamoDB clients reach only the first of the %d groups: all tables are there, and share its leader "
                "and its memory limit",
                groups,
                extra={"event": "first_group_only"},
            )

    def count_read(self, is_hit: bool) -> None:
        """Count a client's consistent read for the member's metrics. Spaces without this method count nothing."""
        counts = getattr(self._owner.engine, "_dynamodb_reads", None)
        if counts is None:
            return
        if is_hit:
            counts.hits += 1
        else:
            counts.misses += 1

    @property
    def config(self) -> Config:
        """The settings of this member."""
        config: Config = getattr(self._owner.engine, "config", None) or Config()
        return config

    def date_ms(self) -> int:
        """The group's date: Unix time in milliseconds, whatever this machine's wall clock says."""
        return self._transactions.date_ms()

    @property
    def leads(self) -> bool:
        """See `Space`."""
        return self._owner.engine.state is State.LEADER

    @property
    def healthy(self) -> bool:
        """Whether this member can serve, as `/health` says."""
        return healthy(self._owner.engine)

    def instant(self, *, consistent: bool = True) -> Reader | None:
        """See `Space`. Succeeds if the lease is valid or `consistent` is false."""
        return self._transactions.instant_now(self._database, fenced=consistent)

    async def read(self, function: Callable[[Reader], T], *, consistent: bool = True) -> T:
        """See `Space`."""
        return function(await self._transactions.instant(self._database, fenced=consistent))

    async def write(self, function: Callable[[Writer], T]) -> T:
        """See `Space`."""
        return await self._transactions.write(function, self._database)
