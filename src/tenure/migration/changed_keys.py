"""Reports the names of the keys that change on a server. A name does not say which database the key is in."""

import contextlib
from typing import Protocol

from tenure.migration.connection import Interrupted
from tenure.migration.key_watch import KeyWatch
from tenure.migration.replica import Replica
from tenure.migration.unfinished import CHECKPOINT_KEY
from tenure.migration.written_keys import WrittenKeys
lazy from tenure.migration.report import Progress
lazy from tenure.migration.server import Server

CATCH_UP_POLL_S = 0.1


class ChangedKeys(Protocol):
    """The changes since this object was created."""

    def take(self, *, all_acknowledged: bool = False) -> list[bytes] | None:
        """Return the keys that have changed since the last call, or None if any key may have.

        With `all_acknowledged`, first wait for every write that the server has acknowledged. Raises `Interrupted` if
        changes may have been missed, which includes every restart of the server.
        """


class TrackedKeys:
    """Uses `CLIENT TRACKING` in each group. Only a tenure member reports every change in that way."""

    def __init__(self, server: Server, resources: contextlib.ExitStack) -> None:
        self._server = server
        self._watches = [
            resources.enter_context(contextlib.closing(KeyWatch(server.url, node))) for node in server.nodes
        ]

    def take(self, *, all_acknowledged: bool = False) -> list[bytes] | None:
        """See `ChangedKeys.take`."""
        names: list[bytes] = []
        for node, watch in zip(self._server.nodes, self._watches, strict=True):
            if all_acknowledged:  # also waits for the group's part of a transaction whose client has died
                self._server.call_at(node, b"DBSIZE")
            if (changed := watch.changed()) is None:
                raise Interrupted(f"{node or self._server.name} was flushed, or the connection to it broke")
            names += changed
        return [name for name in names if name != CHECKPOINT_KEY]


class ReplicatedKeys:
    """Uses the replication stream of Redis or Valkey, whose tracking misses `SWAPDB` and consumer groups."""

    def __init__(self, server: Server, resources: contextlib.ExitStack, progress: Progress) -> None:
        self._server, self._written = server, WrittenKeys(server)
        self._replica = replica = resources.enter_context(contextlib.closing(Replica(server.url)))
        replica.request(None, 0)
        replica.receive_dump(progress).close()  # the stream begins only after a dump
        replica.start()
        self._offset = replica.offset

    def take(self, *, all_acknowledged: bool = False) -> list[bytes] | None:
        """See `ChangedKeys.take`. It always waits, because only the server's offset shows how much there is to read."""
        info = self._server.info(b"replication")
        if info["master_replid"] != self._replica.replication_id:
            raise Interrupted(f"{self._server.name} was restarted or replaced")
        names: list[bytes] = []
        is_complete = True
        while self._offset < int(info["master_repl_offset"]):
            for command, self._offset in self._replica.commands(CATCH_UP_POLL_S):  # noqa: B020
                keys = self._written.of(command)
                is_complete &= keys is not None
                names += keys or ()
        return names if is_complete else None
