"""How an import applies its source's writes to the target, each at most once. The target is simulated."""

from types import SimpleNamespace

import pytest

pytest.importorskip("redis")

from tenure.migration import replay as module
from tenure.migration.connection import ErrorReply, Interrupted
from tenure.migration.held_ttls import held_expiry_ms
from tenure.migration.replay import Checkpoint, Replay
from tenure.migration.report import MigrationError
from tenure.migration.unfinished import CHECKPOINT_KEY

START = Checkpoint("source", 0, 0)


class Target:
    """Has four databases. It does not know UNKNOWN, fails to run FAIL, and rejects a transaction that contains HUGE.

    Attributes:
        transactions: the writes of each transaction that was applied, as "DATABASE:KEY".
        faults: what happens to the next transactions: "lost", "unanswered", "raced", "full", or an error reply.
    """

    name = "the target"

    def __init__(self, monkeypatch):
        self.stored, self.transactions, self.commands, self.faults, self.notes = START.encode(), [], [], [], []
        self.expiries, self.offset, self.is_watching = {}, 0, False
        self.replay = Replay(self, START, SimpleNamespace(note=self.notes.append), exact=True)
        monkeypatch.setattr(module, "call_with_retries", self.try_twice)
        monkeypatch.setattr(module, "now_ms", lambda: 1000)
        monkeypatch.setattr(module, "oversized_argument_error", self.oversized)

    def try_twice(self, call):
        try:
            return call()
        except Interrupted:
            return call()

    def oversized(self, target, commands):
        return "too long" if target is self and b"LONG" in commands[0] else None

    def has_database(self, database):
        return database < 4

    def date_ms(self, local_ms):
        return local_ms + 500

    def require(self, database, commands):
        assert self.has_database(database)
        return [self.expiries.get((name, database, key), -2) for name, key in commands]

    def connection(self):
        return self

    def run(self, commands):
        if commands[0] != (b"MULTI",):
            self.is_watching = commands != [(b"UNWATCH",)]
            assert not self.is_watching or commands == [(b"WATCH", CHECKPOINT_KEY), (b"GET", CHECKPOINT_KEY)]
            return ["OK", self.stored]
        _, deletion, *batch, selection, (*setting, checkpoint), end = commands
        assert (self.is_watching, deletion, end) == (True, (b"DEL", CHECKPOINT_KEY), (b"EXEC",))
        assert (selection, setting) == ((b"SELECT", b"0"), [b"SET", CHECKPOINT_KEY])
        self.is_watching, fault = False, self.faults.pop(0) if self.faults else None
        queued = [ErrorReply("ERR unknown, with args") if one[0] == b"UNKNOWN" else "QUEUED" for one in commands[:-1]]
        if isinstance(fault, ErrorReply):
            return [fault] * len(commands)
        if fault == "lost":
            raise Interrupted("reset")
        if fault == "full":
            return [*queued, ErrorReply("EXECABORT discarded because of: OOM command not allowed")]
        if fault == "raced":
            return [*queued, None]
        if set(queued) != {"QUEUED"} or any(command[0] == b"HUGE" for command in batch):
            return [*queued, ErrorReply("EXECABORT")]
        self.execute(batch, checkpoint)
        if fault == "unanswered":
            raise Interrupted("reset")
        return [*queued, [ErrorReply("WRONGTYPE") if one[0] == b"FAIL" else "OK" for one in commands[1:-1]]]

    def execute(self, batch, checkpoint):
        database, writes = b"0", []
        for command in batch:
            if command[0] == b"SELECT":
                database = command[1]
            elif command[0] != b"FAIL":
                writes.append((database + b":" + command[1]).decode())
                self.commands.append(b" ".join(command))
        self.stored = checkpoint
        assert Checkpoint.decode(checkpoint).replication_id in ("source", "successor")
        self.transactions.append((" ".join(writes), Checkpoint.decode(checkpoint).offset))

    def receive(self, *pieces):
        """Replay each piece of the stream. Its commands are separated by commas, and each adds 1 to the offset."""
        for piece in pieces:
            commands = [line.encode().split() for line in piece.split(",")]
            self.replay.apply([(command, self.offset + number) for number, command in enumerate(commands, 1)])
            self.offset += len(commands)
        assert (self.replay.checkpoint.encode(), self.is_watching) == (self.stored, False)


@pytest.fixture
def target(monkeypatch):
    return Target(monkeypatch)


@pytest.mark.parametrize(
    ("pieces", "transactions", "skipped"),
    [
        (["SET a 1, SET b 1", "SET c 1"], [("0:a 0:b", 2), ("0:c", 3)], {}),
        (["select 2, SET a 1", "SET b 1, SELECT 0, SET c 1"], [("2:a", 2), ("2:b 0:c", 5)], {}),
        (["PING, PUBLISH news text, REPLCONF GETACK *"], [("", 3)], {}),
        (["SET a 1, MULTI, SET b 1", "SET c 1", "EXEC"], [("0:a", 1), ("0:b 0:c", 5)], {}),
        (["SELECT 9, SET a 1, SELECT 1, SET b 1"], [("1:b", 4)], {"SELECT": "there is no database 9"}),
        (["SET a LONG, SET b 1"], [("0:b", 2)], {"SET": "too long"}),
        (["SET a 1, UNKNOWN b, SET c 1"], [("0:a 0:c", 3)], {"UNKNOWN": "ERR unknown"}),
        (["SET a 1, FAIL b, SET c 1", "FAIL d"], [("0:a 0:c", 3), ("", 4)], {"FAIL": "WRONGTYPE"}),
        (["SET a 1, SET b 1, HUGE c, SET d 1, PING"], [("0:a 0:b", 2), ("", 3), ("0:d", 5)], {"HUGE": "EXECABORT"}),
    ],
)
def test_writes_are_stored_together_with_the_checkpoint_that_follows_them(target, pieces, transactions, skipped):
    target.receive(*pieces)
    assert (target.transactions, target.replay.skipped) == (transactions, skipped)
    assert (target.replay.exact, len(target.notes)) == (not skipped, len(skipped))


@pytest.mark.parametrize(
    ("limit", "size", "transactions"),
    [
        ("MAX_BATCH_BYTES", 106, [("0:a 0:b", 2)]),
        ("MAX_BATCH_BYTES", 105, [("0:a", 1), ("0:b", 2)]),
        ("MAX_BATCH_BYTES", 1, [("0:a", 1), ("0:b", 2)]),
        ("MAX_COMMAND_BYTES", 53, [("0:a 0:b", 2)]),
        ("MAX_COMMAND_BYTES", 52, [("", 2)]),
    ],
)
def test_large_batch_is_split_and_a_large_command_is_skipped(target, monkeypatch, limit, size, transactions):
    monkeypatch.setattr(module, limit, size)
    target.receive("SET a 1, SET b 1")
    assert (target.transactions, target.replay.exact) == (transactions, transactions != [("", 2)])


@pytest.mark.parametrize(("fault", "is_exact"), [("lost", True), ("raced", True), ("unanswered", False)])
def test_interrupted_batch_is_applied_once(target, fault, is_exact):
    target.faults = [fault]
    target.receive("INCR a")
    assert (target.transactions, target.replay.exact) == ([("0:a", 1)], is_exact)


@pytest.mark.parametrize(
    ("stored", "faults", "text"),
    [
        (b"other 5 0", [], "another import or client has changed"),
        (START.encode(), ["lost", "lost"], "run the command again"),
        (START.encode(), ["full"], "is rejecting writes: .* OOM"),
        (START.encode(), [ErrorReply("NOPERM")], "is rejecting writes: NOPERM"),
    ],
)
def test_import_stops_at_its_checkpoint_if_it_cannot_continue(target, stored, faults, text):
    target.stored, target.faults = stored, list(faults)
    with pytest.raises(MigrationError, match=text):
        target.receive("INCR a")
    assert (target.transactions, target.replay.checkpoint) == ([], START)


def test_restart_forgets_an_incomplete_transaction_and_resumes_in_the_checkpoints_database(target):
    target.receive("SELECT 2", "MULTI, SELECT 3, SET a 1")
    target.replay.restart("successor", skew_ms=5)
    target.receive("PEXPIREAT b 100")
    assert (target.transactions[-1], target.replay.checkpoint) == (("2:b", 5), ("successor", 5, 2))
    assert target.commands == [b"PEXPIREAT b %d" % held_expiry_ms(105)]


@pytest.mark.parametrize(
    ("command", "sent", "is_exact"),
    [("XTRIM a MAXLEN 1 LIMIT 5", b"XTRIM a MAXLEN 1", True), ("HPEXPIREAT a 100", b"HPEXPIREAT a 100", False)],
)
def test_commands_are_rewritten_and_field_ttls_make_the_copy_inexact(target, command, sent, is_exact):
    target.receive(command, "SET b 1")
    assert (target.commands[0], target.replay.exact) == (sent, is_exact)


@pytest.mark.parametrize(
    ("stream", "options", "writes"),
    [
        ("SET a 1, SET b 1, PING", "", 2),
        ("DEL lasting, UNLINK later", "", 0),
        ("DEL lasting later", "", 1),
        ("HDEL lasting field", "", 1),
        ("SET a 1, DEL lasting, UNLINK later, DEL soon, DEL missing", "checks_deletions", 3),
        ("SELECT 1, DEL lasting, SELECT 9, DEL lasting", "checks_deletions", 0),
        ("HDEL lasting field, DEL lasting, SET a 1", "checks_deletions fields_may_expire", 1),
    ],
)
def test_deletions_that_expiry_may_have_caused_do_not_count_as_writes_of_clients(target, stream, options, writes):
    expiries = {b"lasting": -1, b"later": held_expiry_ms(3501), b"soon": held_expiry_ms(3500)}
    target.expiries = {(b"PEXPIRETIME", 0, key): expires_ms for key, expires_ms in expiries.items()}
    for option in options.split():
        setattr(target.replay, option, True)
    target.receive(stream, "PING, PING")
    assert (target.replay.client_writes, target.replay.pings) == (writes, 2 + stream.count("PING"))


@pytest.mark.parametrize(
    ("stored", "checkpoint"),
    [(b"source 12 3", ("source", 12, 3)), (b"copying", None), (b"source x 3", None), (b"source 1 \xff", None)],
)
def test_stored_checkpoint(stored, checkpoint):
    assert Checkpoint.decode(stored) == checkpoint
