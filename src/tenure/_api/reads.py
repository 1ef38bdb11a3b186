"""Every read that the compiled `LeaseReads` does not answer, over any backend.

A read takes a fence and then looks at the replica. Without a replica, it sends a Redis command to the group.

A key may have expired by this machine's clock while the replica still has it. The read then makes the leader look at
that key, takes a second fence, and believes the replica. So no member can show a key that a read has found expired.
"""

from __future__ import annotations

from abc import abstractmethod
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NamedTuple

from tenure._api import commands, spans
from tenure._api.backend import Backend
from tenure._api.checked_state import NEWEST_VERSION, CheckedState, checked_range_async
from tenure._api.codec import UNDECIDED, LeaseReads, pin
from tenure._api.commands import deadline_of, left_of
from tenure._api.unconfirmed_state import UnconfirmedState
from tenure._api.views import ReadView
from tenure.config import timeout_seconds
from tenure.errors import DiskFull, InvalidArgument, OutcomeUnknown, Refused, TenureError, Timeout

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from tenure._api.views import PinnedState
    from tenure._store.reading import View
    from tenure.config import Duration

__all__ = [
    "TTL_MS",
    "USE_RUN",
    "VALUE",
    "VALUES",
    "PinningBackend",
    "Read",
    "as_a_read",
    "newest_state",
    "newest_state_async",
    "range_async",
    "read",
    "read_async",
    "recent_state",
    "replica_age_async",
    "state_now",
]

NO_KEY = -2  # a reply of PTTL
USE_RUN = "reads over a connection would block the event loop: use `run`, whose function has a thread"


class PinningBackend(Backend):
    """A way without a replica whose store is in this process, so that it can keep a state for a reader."""

    @abstractmethod
    def pin(self, database: int) -> PinnedState:
        """Return the newest state of a database. It never waits."""


class Read(NamedTuple):
    """A kind of read of named keys.

    Attributes:
        look: answers from a replica. Unless its last argument is true, it returns `UNDECIDED` for an expiry in doubt.
        command: the Redis command that answers without a replica. Its arguments are the keys.
        interpret: turns that command's reply into what `look` returns.
    """

    look: Callable[[View, list[bytes], bool], Any]
    command: bytes
    interpret: Callable[[Any], Any] = lambda reply: reply


VALUE = Read(lambda view, keys, confirmed: view.get(keys[0], confirmed), b"GET")
VALUES = Read(lambda view, keys, confirmed: view.get_many(keys, confirmed), b"MGET", list)
TTL_MS = Read(
    lambda view, keys, confirmed: view.ttl_ms(keys[0], confirmed), b"PTTL", lambda ms: None if ms == NO_KEY else ms
)


def read(backend: Backend, kind: Read, keys: list[bytes], timeout: Duration | None) -> Any:
    """Return what one key or more hold at one instant."""
    view = spans.fence(backend, deadline := deadline_of(timeout), kind.command)
    if view is not None:
        if (found := kind.look(view, keys, False)) is not UNDECIDED:
            return found
        spans.query(backend, [b"EXISTS", *keys], left_of(deadline))
        if (view := backend.fence(deadline)) is not None:
            return kind.look(view, keys, True)
    return kind.interpret(spans.query(backend, [kind.command, *keys], left_of(deadline)))


async def read_async(backend: Backend, kind: Read, keys: list[bytes], timeout: Duration | None) -> Any:
    """See `read`."""
    view = await spans.fence_async(backend, deadline := deadline_of(timeout), kind.command)
    if view is not None:
        if (found := kind.look(view, keys, False)) is not UNDECIDED:
            return found
        await spans.query_async(backend, [b"EXISTS", *keys], left_of(deadline))
        if (view := await backend.fence_async(deadline)) is not None:
            return kind.look(view, keys, True)
    return kind.interpret(await spans.query_async(backend, [kind.command, *keys], left_of(deadline)))


# --------------------------------------------------------------------------------------------------------- whole states


def newest_state(backend: Backend, timeout: Duration | None, database: int = 0) -> PinnedState:
    """Return a state that shows every acknowledged write and no expired key."""
    view = spans.fence(backend, deadline := deadline_of(timeout), b"snapshot")
    if view is not None:
        if (state := pin(view)).is_settled(database):
            return state
        try:
            with as_a_read():
                spans.send(backend, commands.confirm_expiries(database), left_of(deadline))
        except (Refused, DiskFull) as refusal:
            return unconfirmed(backend, state, view, database, refusal)
        if (view := backend.fence(deadline)) is not None:
            return pin(view)
    if isinstance(backend, PinningBackend):
        return backend.pin(database)
    backend.check()
    return CheckedState(backend, timeout_seconds(timeout))


async def newest_state_async(backend: Backend, timeout: Duration | None, database: int = 0) -> PinnedState:
    """See `newest_state`."""
    view = await spans.fence_async(backend, deadline := deadline_of(timeout), b"snapshot")
    if view is not None:
        if (state := pin(view)).is_settled(database):
            return state
        try:
            with as_a_read():
                await spans.send_async(backend, commands.confirm_expiries(database), left_of(deadline))
        except (Refused, DiskFull) as refusal:
            return unconfirmed(backend, state, view, database, refusal)
        if (view := await backend.fence_async(deadline)) is not None:
            return pin(view)
    if isinstance(backend, PinningBackend):
        return backend.pin(database)
    if not backend.traits.may_block_a_loop:
        raise InvalidArgument(USE_RUN, field="snapshot")
    await backend.query_async(NEWEST_VERSION, left_of(deadline))  # so that an outage does not block the loop
    return CheckedState(backend, timeout_seconds(timeout))


def unconfirmed(backend: Backend, state: PinnedState, view: View, database: int, refusal: TenureError) -> PinnedState:
    """Return what can be read of a fenced state although the store takes no writes. Any other refusal is raised."""
    if database or type(refusal) not in backend.traits.read_only_errors:
        raise refusal
    return UnconfirmedState(state, view, refusal)


async def range_async(
    backend: Backend, first: bytes, end: bytes | None, timeout_s: float | None
) -> tuple[dict[bytes, bytes], int]:
    """Return all keys and values of a range in the newest state, and its version. It never blocks the event loop."""
    if (view := await backend.fence_async(deadline := deadline_of(timeout_s))) is not None:
        state = held if (held := pin(view)).is_settled(0) else await newest_state_async(backend, left_of(deadline))
        if not isinstance(state, CheckedState):
            return dict(ReadView(state).items(first, end)), state.version
    return await checked_range_async(backend, first, end, deadline)


async def replica_age_async(backend: Backend, max_age_s: float) -> float | None:
    """Return by how much the replica may be behind; if that may exceed `max_age_s`, fence it. None: there is none."""
    if (recent := recent_state(backend, max_age_s)) is not None:
        return recent[1]
    return None if await backend.fence_async(deadline_of(max_age_s)) is None else 0.0


def state_now(backend: Backend, database: int = 0, *, fenced: bool) -> PinnedState | None:
    """Return the newest state, or the replica's present one if not `fenced`. Return None instead of waiting."""
    backend.check()
    if (view := backend.view(leased=fenced)) is None:
        return None
    state = pin(view)
    return state if not fenced or state.is_settled(database) else None


def recent_state(backend: Backend, max_age: Duration | None) -> tuple[PinnedState, float] | None:
    """Return the replica's state and its age, if that is known to be below `max_age`."""
    if max_age is None:
        return None
    limit_s = commands.max_age_s(max_age)
    if backend.view() is None:
        return None
    found = LeaseReads(*backend.lease_source)._hold_now(limit_s)
    return None if found is UNDECIDED else found


@contextmanager
def as_a_read() -> Iterator[None]:
    """Wrap a request that at most confirms expiries. Its caller only reads, so it has no outcome to worry about."""
    try:
        yield
    except OutcomeUnknown as unknown:
        raise Timeout("the leader did not decide in time whether a key has expired") from unknown
