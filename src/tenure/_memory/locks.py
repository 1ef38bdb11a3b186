"""Locks and their waiting requests. `_store/locks.pxd` has the rules. No request is ever repeated within a process."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from tenure._api.codec_python import locks, pack
from tenure._api.locks.claims import ASKS_AGAIN, DISMISSED
from tenure._memory.state import LOCKS
from tenure._memory.wire import Reader

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tenure._memory.state import State

__all__ = ["Grant", "LockRequest", "dismiss_process", "evaluate_lock"]

NOT_HELD = pack(0)


class Grant(NamedTuple):
    """The value of a lock's key. The lock ends with that key."""

    token: int
    holder: int
    granted_ms: int
    note: bytes

    @classmethod
    def decode(cls, value: bytes) -> Grant:
        """The reverse of `pack(*grant)`."""
        fields = Reader(value)
        return cls(fields.number(), fields.number(), fields.number(), fields.string())


@dataclass
class LockRequest:
    """It waits until `until_ms`, unless another request or an expiry dismisses it."""

    kind: int
    name: bytes
    holder: int
    ttl_ms: int
    until_ms: int
    note: bytes
    is_dismissed: bool = False

    @classmethod
    def read(cls, fields: Reader, now_ms: int) -> LockRequest:
        """Decode a request that arrives now."""
        head = (fields.number(), fields.string(), fields.number(), fields.number(), now_ms + fields.number())
        return cls(*head, fields.string() if fields.has_more() else b"")


def evaluate_lock(state: State, request: LockRequest, waiting: Iterable[LockRequest]) -> bytes | None:
    """Return the answer, or None if the request waits."""
    name, expiry_ms = request.name, state.now_ms + request.ttl_ms
    item = state.databases[LOCKS].get(name)
    if request.is_dismissed:
        return DISMISSED if request.note.endswith(ASKS_AGAIN) else NOT_HELD
    if request.kind == locks.GIVE_BACK:
        for other in waiting:
            other.is_dismissed |= (other.name, other.holder) == (name, request.holder)
    if item is None and request.kind == locks.TAKE:
        grant = Grant(state.version + 1, request.holder, state.now_ms, request.note)
        state.put(LOCKS, name, pack(*grant), expiry_ms)
        return pack(grant.token)
    if item is not None and (grant := Grant.decode(item.value)).holder == request.holder:
        if request.kind == locks.GIVE_BACK:
            state.drop(LOCKS, name)
        else:
            state.set_expiry(LOCKS, name, expiry_ms)
        return pack(grant.token)
    return None if request.kind == locks.TAKE and state.now_ms < request.until_ms else NOT_HELD


def dismiss_process(name: bytes, expired: Grant, waiting: Iterable[LockRequest]) -> None:
    """A process that lets a lock expire does not run, so its other requests for that lock must ask again."""
    for other in waiting:
        other.is_dismissed |= (other.name, other.note) == (name, expired.note) and other.note.endswith(ASKS_AGAIN)
