"""`connect`: a store for a process that has no member."""

from __future__ import annotations

from collections.abc import Awaitable
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from tenure._api.keyvalue import AsyncKeyValue
from tenure._api.reads import USE_RUN
from tenure._remote.backend import Remote
from tenure.config import check_seconds
from tenure.engine._network.addresses import parse_dial_address
from tenure.errors import InvalidArgument
from tenure.store import Store

if TYPE_CHECKING:
    import ssl
    from collections.abc import AsyncIterator, Callable, Iterable

    from tenure._api.commands import Key
    from tenure._api.transactions import Transaction

__all__ = ["Connected", "connect"]

T = TypeVar("T")

CALL_S = 10.0
NO_MEMBER = "a store from `tenure.connect` has no `{}`, since its members run elsewhere: use `tenure.open` for one"


class Connected(Store):
    """What `tenure.connect` returns. Closing it closes its sockets.

    A snapshot or a listing shows one instant as long as what was read stays unchanged; after that, reading it raises
    `Conflict`.
    """

    _backend: Remote

    def __init__(self, remote: Remote) -> None:
        self._own(remote)

    @property
    def engine(self) -> Any:  # type: ignore[override]
        """Raises `AttributeError`."""
        raise AttributeError(NO_MEMBER.format("engine"))

    @property
    def coordinator(self) -> Any:  # type: ignore[override]
        """Raises `AttributeError`."""
        raise AttributeError(NO_MEMBER.format("coordinator"))

    @property
    def holder_pid(self) -> int:
        """Raises `AttributeError`."""
        raise AttributeError(NO_MEMBER.format("holder_pid"))

    def _new_aio(self) -> AsyncConnected:
        return AsyncConnected(self)

    def __repr__(self) -> str:
        return f"<Store connected to {self._backend.addresses}>"


class AsyncConnected(AsyncKeyValue):
    """The awaitable calls of a `Connected`, which threads carry out."""

    def __init__(self, store: Connected) -> None:
        self._bind(store)
        self._remote = store._backend

    async def items(
        self,
        prefix: Key = b"",
        *,
        start: Key | None = None,
        stop: Key | None = None,
        reverse: bool = False,
        limit: int | None = None,
        max_age: float | None = None,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> AsyncIterator[tuple[bytes, bytes]]:
        """As `KeyValue.items`, but fetches all items before it yields the first."""
        items = partial(
            self._store.items,
            prefix,
            start=start,
            stop=stop,
            reverse=reverse,
            limit=limit,
            max_age=max_age,
            timeout=timeout,
        )
        for pair in await self._remote.in_thread(lambda: list(items())):
            yield pair

    def transaction(self, *, timeout: float | None = None) -> Transaction:
        """Not available, because its reads would block the event loop. Use `run`."""
        raise InvalidArgument(USE_RUN, field="transaction")

    async def run(
        self,
        function: Callable[[Transaction], T | Awaitable[T]],
        *,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> T:
        """As `KeyValue.run`; `function` runs in a thread of its own and must not be a coroutine function."""

        def attempt(transaction: Transaction) -> T:
            result = function(transaction)
            if isinstance(result, Awaitable):
                raise InvalidArgument("function: runs in a thread, so define it without `async`", field="function")
            return result

        return await self._remote.in_thread(partial(self._store.run, attempt, timeout=timeout))


def connect(
    addresses: str | Iterable[str],
    *,
    password: str | None = None,
    tls: ssl.SSLContext | None = None,
    timeout: float = CALL_S,
) -> Store:
    """Connect to a group's store from a process that has no member.

    Args:
        addresses: where Redis clients reach its members, as "10.0.0.1:7121,10.0.0.2:7121". One is enough; with several,
            the others take over when one fails.
        password: the members' Redis password.
        tls: how their certificates are checked; None: no TLS.
        timeout: the default timeout of calls, in seconds.

    Raises:
        InvalidArgument: an address is invalid.
    """
    check_seconds("timeout", timeout)
    given = addresses.split(",") if isinstance(addresses, str) else list(addresses)
    places = [parse_dial_address("addresses", one.strip()) for one in given]
    if not places:
        raise InvalidArgument("addresses: at least one is needed", field="addresses")
    return Connected(Remote(places, password, tls, timeout))
