"""`Replay`: applies the writes of a source to the target, each at most once.

The checkpoint is the target's position in the source's replication stream. Each batch of writes is stored together with
its checkpoint, in a transaction that WATCHes the checkpoint key. That way, the checkpoint shows whether the batch took
effect, even after a lost reply or a crash. A batch that is too large for the target is split in half. This may split
one of the source's transactions, which is safe because no client uses the target yet.
"""

import functools
from typing import NamedTuple

from tenure.migration.connection import ErrorReply, Interrupted, call_with_retries
from tenure.migration.copying import FATAL_ERROR_PREFIXES
from tenure.migration.held_ttls import may_set_field_ttls, real_expiry_ms, with_held_ttl
from tenure.migration.large_values import command_bytes, first_error, oversized_argument_error
from tenure.migration.parts import batches_by_database
from tenure.migration.report import MigrationError
from tenure.migration.rewrites import to_client_command
from tenure.migration.server import NO_TTL
from tenure.migration.unfinished import CHECKPOINT_KEY
from tenure.migration.values import TTL_TOLERANCE_MS, now_ms
lazy from tenure.migration.connection import Command
lazy from tenure.migration.parts import Address
lazy from tenure.migration.report import Progress
lazy from tenure.migration.server import Server

NON_WRITE_COMMANDS = frozenset({b"REPLCONF", b"PUBLISH", b"SPUBLISH"})
DELETIONS = frozenset({b"DEL", b"UNLINK"})  # a source also sends these for each key that expires
MAX_BATCH_BYTES = 16 << 20  # a single command may exceed this
MAX_COMMAND_BYTES = 60 << 20  # tenure queues up to 64 MiB per transaction, and disconnects slightly above that
FRAMING_BYTES = 16  # maximum protocol overhead per argument


class Checkpoint(NamedTuple):
    """The target's position in the source's replication stream, and the database selected at that point."""

    replication_id: str
    offset: int
    database: int

    def encode(self) -> bytes:
        """Serialize the checkpoint."""
        return " ".join(map(str, self)).encode()

    @classmethod
    def decode(cls, stored: bytes) -> Checkpoint | None:
        """Parse a stored value. Returns None if it is not a checkpoint."""
        match stored.decode(errors="replace").split():
            case [id, offset, database] if offset.isdecimal() and database.isdecimal():
                return cls(id, int(offset), int(database))
        return None


class Write(NamedTuple):
    """A command to replay, and the checkpoint that follows it. The command runs in the checkpoint's database."""

    command: Command
    reached: Checkpoint


def max_encoded_bytes(command: Command) -> int:
    """Return an upper bound on a command's encoded size."""
    return command_bytes(command) + FRAMING_BYTES * len(command)


class Replay:
    """Applies one source's writes, starting at a checkpoint.

    Attributes:
        checkpoint: the checkpoint stored in the target.
        exact: whether every write is known to have succeeded in the target.
        skipped: maps a command name to the reason the target rejected it.
        client_writes: the number of writes received, excluding deletions that may have been caused by expiry.
        checks_deletions: whether to read each deleted key's TTL from the target, and count the deletion in
            `client_writes` if the key was not about to expire.
        fields_may_expire: whether an HDEL may result from a field expiring.
        pings: the number of PINGs received. Only a primary sends them; a replica relays them.
    """

    def __init__(self, target: Server, checkpoint: Checkpoint, progress: Progress, *, exact: bool) -> None:
        self.checkpoint = checkpoint
        self.exact = exact
        self.skipped: dict[str, str] = {}
        self.client_writes = self.pings = 0
        self.checks_deletions = self.fields_may_expire = False
        self._target = target
        self._progress = progress
        self._has_database = functools.cache(target.has_database)
        self.restart(checkpoint.replication_id, 0)

    def restart(self, replication_id: str, skew_ms: int) -> None:
        """Prepare to resume from the checkpoint. `skew_ms` is how far the source's clock is behind the target's."""
        self._replication_id = replication_id
        self._skew_ms = skew_ms
        self._database = self.checkpoint.database
        self._in_transaction = False
        self._writes: list[Write] = []

    def apply(self, commands: list[tuple[list[bytes], int]]) -> None:
        """Apply commands from the replication stream. Transactions are buffered until complete."""
        try:
            self._apply(commands)
        except Interrupted as error:  # only the stored checkpoint shows which commands were applied
            raise MigrationError(f"{error}; run the command again when the target is reachable") from error

    def _apply(self, commands: list[tuple[list[bytes], int]]) -> None:
        reached, count = None, 0
        deleted: set[Address] = set()
        losing_fields: set[Address] = set()  # Valkey also sends a DEL when a hash's last field expires
        for command, offset in commands:
            name = command[0].upper()
            if name == b"SELECT":
                self._database = int(command[1])
            elif name in (b"MULTI", b"EXEC"):
                self._in_transaction = name == b"MULTI"
            elif name == b"PING":
                self.pings += 1
            elif name not in NON_WRITE_COMMANDS:
                if name in DELETIONS and len(command) == 2:
                    deleted.add((self._database, command[1]))
                elif name == b"HDEL" and self.fields_may_expire:
                    losing_fields.add((self._database, command[1]))
                else:
                    self.client_writes += 1
                if not self._has_database(self._database):
                    self._skip(b"SELECT", f"there is no database {self._database}")
                elif error := oversized_argument_error(self._target, [command]):
                    self._skip(name, error)
                elif max_encoded_bytes(command) > MAX_COMMAND_BYTES:
                    self._skip(name, f"it is larger than {MAX_COMMAND_BYTES >> 20} MiB")
                else:
                    self.exact = self.exact and not may_set_field_ttls(command)
                    position = Checkpoint(self._replication_id, offset, self._database)
                    self._writes.append(Write(with_held_ttl(to_client_command(command), self._skew_ms), position))
            if not self._in_transaction:
                reached, count = Checkpoint(self._replication_id, offset, self._database), len(self._writes)
        if self.checks_deletions:
            self.client_writes += self._count_live_keys(deleted - losing_fields)
        if reached is not None:
            self._store(self._writes[:count], reached)
            del self._writes[:count]

    def _count_live_keys(self, addresses: set[Address]) -> int:
        """Count the keys that exist in the target and are not about to expire."""
        count, soon_ms = 0, self._target.date_ms(now_ms()) + TTL_TOLERANCE_MS
        for database, keys in batches_by_database(address for address in addresses if self._has_database(address[0])):
            dates = self._target.require(database, [(b"PEXPIRETIME", key) for key in keys])
            count += sum(date == NO_TTL or real_expiry_ms(date) > soon_ms for date in dates)
        return count

    def _store(self, writes: list[Write], reached: Checkpoint) -> None:
        """Commit writes in as many transactions as needed. A write that is too large on its own is skipped."""
        fits = len(writes) < 2 or sum(max_encoded_bytes(write.command) for write in writes) <= MAX_BATCH_BYTES
        error = call_with_retries(functools.partial(self._commit, self._batch(writes), reached)) if fits else None
        if fits and error is None:
            self.checkpoint = reached
        elif len(writes) > 1:
            half = len(writes) // 2
            self._store(writes[:half], writes[half - 1].reached)
            self._store(writes[half:], reached)
        else:
            self._skip(writes[0].command[0].upper(), str(error))
            self._store([], reached)

    def _batch(self, writes: list[Write]) -> list[Command]:
        """Return the writes' commands, with SELECT inserted as needed."""
        batch: list[Command] = []
        selected = 0
        for command, (_, _, database) in writes:
            if database != selected:
                batch.append((b"SELECT", b"%d" % database))
                selected = database
            batch.append(command)
        return batch

    def _commit(self, batch: list[Command], reached: Checkpoint) -> ErrorReply | None:
        """Commit a batch with its checkpoint, skipping commands that the target rejects.

        If the target rejects the whole batch, nothing changes and the error is returned.
        """
        connection = self._target.connection()
        while True:
            _, stored = connection.run([(b"WATCH", CHECKPOINT_KEY), (b"GET", CHECKPOINT_KEY)])
            # An earlier attempt took effect, but its replies were lost, so we cannot tell whether any command failed.
            if stored == reached.encode():
                connection.run([(b"UNWATCH",)])
                self.exact = False
                return None
            if stored != self.checkpoint.encode():
                raise MigrationError(f"another import or client has changed {CHECKPOINT_KEY.decode()} in the target")
            # Delete the checkpoint during the batch, or SWAPDB would move it to another database.
            before = [(b"MULTI",), (b"DEL", CHECKPOINT_KEY)]
            after = [(b"SELECT", b"0"), (b"SET", CHECKPOINT_KEY, reached.encode()), (b"EXEC",)]
            *queued, results = connection.run([*before, *batch, *after])
            if results is None:
                raise Interrupted(f"{CHECKPOINT_KEY.decode()} keeps changing in the target")
            if not isinstance(results, ErrorReply):
                self._filter_accepted(batch, results[1:])
                if error := first_error(results[-1:]):
                    raise MigrationError(f"{self._target.name} is rejecting writes: {error}")
                return None
            own_error = first_error(queued[: len(before)] + queued[len(before) + len(batch) :])
            error = own_error or first_error(queued) or results
            if own_error or not batch or error.rpartition("because of: ")[2].startswith(FATAL_ERROR_PREFIXES):
                raise MigrationError(f"{self._target.name} is rejecting writes: {error}")
            if error is results:
                return results
            batch = self._filter_accepted(batch, queued[len(before) :])

    def _filter_accepted(self, batch: list[Command], replies: list[object]) -> list[Command]:
        """Return the commands that succeeded, and record the rest as skipped."""
        accepted = []
        for command, reply in zip(batch, replies, strict=False):
            if isinstance(reply, ErrorReply):
                self._skip(command[0].upper(), reply.partition(", with args")[0])
            else:
                accepted.append(command)
        return accepted

    def _skip(self, name: bytes, reason: str) -> None:
        self.exact = False
        if (command_name := name.decode(errors="replace")) not in self.skipped:
            self.skipped[command_name] = reason
            self._progress.note(
                f"the target rejected a {command_name} command ({reason}); the keys that differ will be copied again "
                "when you switch over"
            )
