"""`Replay`: applies the writes of a source to the target, each at most once.

A batch of writes and the position behind it, the checkpoint, are stored in one transaction that watches the previous
checkpoint. After a lost reply or a crash, the checkpoint tells whether the batch took effect.
"""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, NamedTuple

from tenure.migration.connection import ErrorReply, Interrupted, retrying
from tenure.migration.copying import FATAL
from tenure.migration.held_ttls import holding
from tenure.migration.large_values import command_bytes, first_error, oversized
from tenure.migration.report import MigrationError
from tenure.migration.rewrites import for_clients
from tenure.migration.unfinished import CHECKPOINT

if TYPE_CHECKING:
    from tenure.migration.connection import Command
    from tenure.migration.report import Progress
    from tenure.migration.server import Server

NOT_WRITES = frozenset({b"REPLCONF", b"PUBLISH", b"SPUBLISH"})
EXPIRIES = frozenset({b"DEL", b"UNLINK", b"HDEL"})  # a source sends these even when no client writes
MAX_BATCH_BYTES = 16 << 20


class Checkpoint(NamedTuple):
    """How far the target has followed: a position in the source's history, and the database selected there."""

    replication_id: str
    offset: int
    database: int

    def encode(self) -> bytes:
        """The value of the checkpoint's key."""
        return " ".join(map(str, self)).encode()

    @classmethod
    def decode(cls, stored: bytes) -> Checkpoint | None:
        """The checkpoint in a value; None if the value is something else."""
        match stored.decode(errors="replace").split():
            case [id, offset, database] if offset.isdecimal() and database.isdecimal():
                return cls(id, int(offset), int(database))
        return None


class Replay:
    """The writes of one source, from a checkpoint on.

    Attributes:
        checkpoint: what the target has stored.
        exact: whether every write is known to have succeeded in the target.
        client_writes: how many writes have arrived that cannot be expiries.
        pings: how many PINGs have arrived. Only a primary sends them; a replica passes on those of its primary.
    """

    def __init__(self, target: Server, checkpoint: Checkpoint, progress: Progress, *, exact: bool) -> None:
        self.checkpoint = checkpoint
        self.exact = exact
        self.client_writes = self.pings = 0
        self._target = target
        self._progress = progress
        self._has_database = functools.cache(target.has_database)
        self._reported: set[bytes] = set()
        self.restart(checkpoint.replication_id, 0)

    def restart(self, replication_id: str, skew_ms: int) -> None:
        """Expect the commands after the checkpoint, from a source whose clock is `skew_ms` behind the target's."""
        self._replication_id = replication_id
        self._skew_ms = skew_ms
        self._database = self.checkpoint.database
        self._in_transaction = False
        self._writes: list[tuple[int, Command]] = []

    def apply(self, commands: list[tuple[list[bytes], int]]) -> None:
        """Apply commands of the replication stream. A transaction of the source waits until it is complete."""
        try:
            self._apply(commands)
        except Interrupted as error:  # only the stored checkpoint can tell what became of the commands
            raise MigrationError(f"{error}; run the command again when the target is back") from error

    def _apply(self, commands: list[tuple[list[bytes], int]]) -> None:
        reached, count = None, 0
        for command, offset in commands:
            name = command[0].upper()
            if name == b"SELECT":
                self._database = int(command[1])
            elif name in (b"MULTI", b"EXEC"):
                self._in_transaction = name == b"MULTI"
            elif name == b"PING":
                self.pings += 1
            elif name not in NOT_WRITES:
                self.client_writes += name not in EXPIRIES
                if not self._has_database(self._database):
                    self._skip(b"SELECT", f"there is no database {self._database}")
                elif error := oversized(self._target, [command]):
                    self._skip(name, error)
                else:
                    self._writes.append((self._database, holding(for_clients(command), self._skew_ms)))
            if not self._in_transaction:
                reached, count = Checkpoint(self._replication_id, offset, self._database), len(self._writes)
        if reached is not None:
            retrying(functools.partial(self._commit, self._batch(self._writes[:count]), reached))
            del self._writes[:count]
            self.checkpoint = reached

    def _batch(self, writes: list[tuple[int, Command]]) -> list[Command]:
        """The writes with the SELECT commands that they need."""
        batch: list[Command] = []
        selected = 0
        for database, command in writes:
            if database != selected:
                batch.append((b"SELECT", b"%d" % database))
                selected = database
            batch.append(command)
        if sum(map(command_bytes, batch)) > MAX_BATCH_BYTES:
            self._skip(b"EXEC", f"a transaction has more than {MAX_BATCH_BYTES >> 20} MiB")
            return []
        return batch

    def _commit(self, batch: list[Command], reached: Checkpoint) -> None:
        """Store a batch with its checkpoint, without the commands that the target refuses."""
        connection = self._target.connection()
        while True:
            _, stored = connection.run([(b"WATCH", CHECKPOINT), (b"GET", CHECKPOINT)])
            if stored == reached.encode():  # an earlier attempt took effect, but its replies are lost
                connection.run([(b"UNWATCH",)])
                self.exact = False
                return
            if stored != self.checkpoint.encode():
                raise MigrationError(f"another import or client has changed {CHECKPOINT.decode()} in the target")
            # The checkpoint is absent while the batch runs, or SWAPDB would carry it to another database.
            before = [(b"MULTI",), (b"DEL", CHECKPOINT)]
            after = [(b"SELECT", b"0"), (b"SET", CHECKPOINT, reached.encode()), (b"EXEC",)]
            *queued, results = connection.run([*before, *batch, *after])
            if results is None:
                raise Interrupted(f"{CHECKPOINT.decode()} keeps changing in the target")
            if not isinstance(results, ErrorReply):
                self._accepted(batch, results[1:])
                if error := first_error(results[-1:]):
                    raise MigrationError(f"{self._target.name} refuses writes: {error}")
                return
            own_error = first_error(queued[: len(before)] + queued[len(before) + len(batch) :])
            error = own_error or first_error(queued) or results
            if own_error or not batch or error.rpartition("because of: ")[2].startswith(FATAL):
                raise MigrationError(f"{self._target.name} refuses writes: {error}")
            if error is results:
                self._skip(b"EXEC", error)
            batch = [] if error is results else self._accepted(batch, queued[len(before) :])

    def _accepted(self, batch: list[Command], replies: list[object]) -> list[Command]:
        """The commands whose replies are not errors."""
        accepted = []
        for command, reply in zip(batch, replies, strict=False):
            if isinstance(reply, ErrorReply):
                self._skip(command[0].upper(), reply.partition(", with args")[0])
            else:
                accepted.append(command)
        return accepted

    def _skip(self, name: bytes, reason: str) -> None:
        self.exact = False
        if name not in self._reported:
            self._reported.add(name)
            self._progress.note(
                f"the target refuses a {name.decode(errors='replace')} command ({reason}); "
                "the keys that differ will be copied again at the switch"
            )
