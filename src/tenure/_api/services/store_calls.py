"""The calls of a store that services use. `KeyValue` has them; it imports the services, so they cannot import it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tenure._api.changes import Change
    from tenure._api.groups import Groups
    from tenure._api.locks import Lock
    from tenure._api.snapshots import Snapshot

__all__: list[str] = []


class StoreCalls(Protocol):
    """See `KeyValue` for what each call promises."""

    _groups: Groups

    def get(self, key: bytes) -> bytes | None: ...
    def compare_and_set(self, key: bytes, expected: bytes | None, value: bytes) -> bool: ...
    def snapshot(self, *, timeout: float | None = None) -> Snapshot: ...
    def watch(self, prefix: bytes, *, after: int) -> Iterator[Change]: ...
    def lock(self, name: bytes, *, ttl: float, timeout: float) -> Lock: ...
