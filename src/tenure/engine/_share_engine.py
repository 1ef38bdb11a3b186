"""The engine for a cluster that is one group of a larger store. Only `tenure serve` creates it."""

from typing import Any

from tenure.engine.native import NativeEngine
lazy from tenure._store.machine import KeyValueMachine
lazy from tenure.engine._directory.share import Share
lazy from tenure.engine._runtime.resolver import Send


class ShareEngine(NativeEngine):
    """An engine that records on disk which part of the store it holds, and redirects Redis requests for other keys."""

    def __init__(
        self, machine: KeyValueMachine, share: Share, first_map: bytes, groups_on_host: int = 1, **arguments: Any
    ) -> None:
        """Open the engine.

        Args:
            machine: the group's store.
            share: the group.
            first_map: the initial value for `set_map`.
            groups_on_host: how many groups have a member on this host. Their default limits divide its memory.
            **arguments: for `NativeEngine`. They must include `redis`.
        """
        self._share, self._first_map, self._groups_on_host = share, first_map, groups_on_host
        super().__init__(machine, **arguments)

    def identity(self) -> int:
        """Return the cluster's random id, or 0 if this member has no log entry yet. Thread-safe."""
        assert self._redis.front is not None
        return self._redis.front.identity

    def reach_other_groups(self, send: Send) -> None:
        """Say how to ask the other groups about unfinished transactions over groups."""
        assert self._resolver is not None
        self._resolver.send_elsewhere = send

    def set_map(self, encoded: bytes) -> None:
        """Set the group addresses that Redis clients see, as encoded by `cluster_replies.encode_map`. Thread-safe."""
        assert self._redis.front is not None
        self._redis.front.set_map(encoded)
