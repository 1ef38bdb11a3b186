"""`ShardedStore`: the store of a `Cluster`'s member that runs several groups."""

from typing import Any, cast

from tenure.coordinator.sharded import ShardedCoordinator, ShardedKeyValue
from tenure.store import Store
lazy from tenure.engine.native import NativeEngine


class ShardedStore(ShardedKeyValue, Store):
    """A `Store` that routes each call to its group. `coordinator` is the first group's."""

    def __init__(self, engine: NativeEngine) -> None:
        sharded = ShardedCoordinator.over(engine)
        super().__init__(sharded)
        self.engine, self.coordinator = cast("Any", engine), sharded.groups[0]
        self._backend = self._groups.backends[0]  # closing it closes the engine, and with it all groups
