"""`ShareEngine`: the engine of a member whose cluster is one group of a larger store. Only `tenure serve` makes one."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tenure.engine.native import NativeEngine

if TYPE_CHECKING:
    from tenure._store.machine import KeyValueMachine
    from tenure.engine._directory.share import Share

__all__ = ["ShareEngine"]


class ShareEngine(NativeEngine):
    """Its directory records the share, and its Redis clients are redirected for the keys of other groups."""

    def __init__(self, machine: KeyValueMachine, share: Share, first_map: bytes, **arguments: Any) -> None:
        """`first_map` encodes where the groups are. `arguments` go to `NativeEngine`, and must include `redis`."""
        self._share, self._first_map = share, first_map
        super().__init__(machine, **arguments)

    def identity(self) -> int:
        """Return the random id of this member's cluster; 0 until the member has an entry of it. Any thread."""
        assert self._redis.front is not None
        return self._redis.front.identity

    def set_map(self, encoded: bytes) -> None:
        """Tell Redis clients where the groups are, by the result of `cluster_replies.encoded_map`. Any thread."""
        assert self._redis.front is not None
        self._redis.front.set_map(encoded)
