"""`tenure import --follow`. TENURE_MIGRATION_KEYS sets the key count for the round-trip test."""

import contextlib
import dataclasses
import os
import signal
import subprocess

import pytest
from tests.harness.certificates import Authority
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_port
from tests.harness.processes import Process
from tests.harness.progress_notes import Notes
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

from tenure._wire.resp import encode_command
from tenure.migration import following
from tenure.migration.connection import Connection, Interrupted
from tenure.migration.replay import Checkpoint, Replay
from tenure.migration.replica import CommandParser, Spool
from tenure.migration.report import MigrationError
from tenure.migration.server import Server
from tenure.migration.unfinished import CHECKPOINT_KEY

from .data import assert_equal, fill, writing
from .imports import follow
from .servers import OTHER_PROGRAMS, PROGRAMS, Importer, client_of, command_line, tenure

KEYS = int(os.environ.get("TENURE_MIGRATION_KEYS", "500"))


def more_rounds(server, count=10):
    wanted = int(server("GET rounds") or 0) + count
    wait_until(lambda: int(server("GET rounds") or 0) >= wanted)


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("program", PROGRAMS)
def test_live_import_and_export_round_trip_preserves_all_data(start, member, program, tmp_path):
    source = start(program)
    fill(source, KEYS)
    if not source.knows("FCALL"):
        assert "older than Redis 7.0" in tenure("import", "--follow", source.url, member.url, code=2)
        return
    with contextlib.ExitStack() as stack:
        with writing(source, KEYS):
            importer = stack.enter_context(Importer(source, member, tmp_path / "log"))
            importer.wait_for("caught up")
            more_rounds(member)
        output = importer.switch()
    summary = f"{assert_equal(source, member)} keys copied, 0 not copied, 0 different\n"
    assert output.endswith(summary)
    assert "copied again" not in output  # a repair could mask a replay bug
    target = start(program)
    assert tenure("export", member.url, target.url) == summary
    assert_equal(source, target)


@pytest.mark.long
def test_ttl_extension_during_replication_lag_does_not_lose_the_key(start, member):
    source, notes = start("redis-server", "--repl-diskless-sync", "no"), Notes()

    def write_and_lag():
        pipe = source.pipeline().set("renewed", 1, px=50).expire("renewed", 7200).set("gone", 1, px=50)
        pipe.rpush("kept", 1).pexpire("kept", 50).rpush("kept", 2).persist("kept").execute()
        wait_until(lambda: not source("EXISTS gone"))

    report = follow(source, member, write_and_lag, notes)
    assert (report.copied, report.different, assert_equal(source, member)) == (2, [], 2)
    assert not any("copied again" in note for note in notes)


@pytest.mark.long
def test_import_resumes_after_disconnects_leader_changes_and_a_kill(start, cluster, member, tmp_path):
    source = start("redis-server", "--repl-backlog-size", "64mb")
    fill(source)
    with contextlib.ExitStack() as stack:
        with writing(source):
            with Importer(source, member, tmp_path / "first") as importer:
                importer.wait_for("caught up")
                assert source("CLIENT KILL TYPE replica") == 1
                importer.wait_for("continuing at")
                member("CLIENT KILL TYPE normal")
                cluster.leader.engine.transfer_leadership()
                more_rounds(member)
            more_rounds(source)
            # Do not mistake a stalled writer for a stopped one.
            importer = stack.enter_context(Importer(source, member, tmp_path / "second", quiet_s=5))
            importer.wait_for("continuing at")
            importer.send_signal(signal.SIGUSR1)
            importer.wait_for("clients are still writing")
        assert importer.wait(HANG_S) == 0
    assert "\n0 keys copied again, 0 deleted" in importer.log.read_text()
    assert source.info("stats")["sync_full"] == 1
    assert_equal(source, member)


def test_interactive_switchover_works_over_tls(start, member, tmp_path):
    authority, port = Authority(tmp_path), free_port()
    own = authority.issue()
    files = ("--tls-cert-file", own.certificate, "--tls-key-file", own.key)
    source = start("redis-server", "--tls-port", str(port), "--tls-auth-clients", "no", *files)
    url = f"rediss://localhost:{port}?ssl_ca_certs={authority.certificate}"
    terminal, device = os.openpty()
    command = ["setsid", "--ctty", *command_line("import", "--follow", url, member.url)]
    shown = bytearray()

    def wait_for(text):
        while text not in shown:
            shown.extend(os.read(terminal, 1 << 16))

    environment = os.environ | {"TERM": "xterm", "COLUMNS": "120"}
    with Process(command, stdin=device, stdout=device, stderr=device, env=environment) as importer:
        os.close(device)
        try:
            wait_for(b"caught up")
            source("SET a 1")
            wait_for(b"following: 1 writes")
            os.write(terminal, b"switch\n")
            wait_for(b"1 keys copied, 0 not copied, 0 different")
            assert importer.wait(HANG_S) == 0
        finally:
            os.close(terminal)


@pytest.mark.long
def test_existing_target_keys_are_deleted_only_with_replace(start, member):
    source = start()
    source("SET theirs 1")
    member("SET ours 1")
    with pytest.raises(MigrationError, match="needs an empty target"):
        follow(source, member, replace=True)
    for stored in (following.COPYING, Checkpoint("0" * 40, 5, 0).encode()):
        member("SET", CHECKPOINT_KEY, stored)
        with pytest.raises(MigrationError, match="add --replace"):
            follow(source, member)
    assert member("GET ours") == b"1"
    follow(source, member, replace=True)
    assert member("KEYS *") == [b"theirs"]


@pytest.mark.long
def test_writes_to_the_target_are_reported_and_kept(start, member):
    source = start()
    source("SET shared theirs")
    assert follow(source, member, lambda: member("MSET shared ours extra 1")).different == ["b'shared'", "b'extra'"]
    assert member("MGET shared extra") == [b"ours", b"1"]


def test_switchover_after_the_source_dies_keeps_received_writes_and_ttls(start, member, monkeypatch):
    source = start()
    source("SET session 1 EX 7200")
    arrived, put = [], Spool.put
    monkeypatch.setattr(Spool, "put", lambda spool, data: (put(spool, data), arrived.append(data)))

    def write_and_die():
        source("SET last 1")
        wait_until(lambda: any(b"last" in data for data in arrived))
        monkeypatch.setattr(following, "RETRY_S", 0)
        monkeypatch.setattr("tenure.migration.connection.RETRY_S", 0.3)
        os.kill(source.info("server")["process_id"], signal.SIGKILL)

    report = follow(source, member, write_and_die)
    assert list(report.refused) == ["the source's last writes"]
    assert 0 < member("TTL session") <= 7200
    assert member("GET last") == b"1"


def test_source_restarting_from_an_old_dump_during_switchover_overwrites_nothing(start, member):
    source = start("redis-server", "--rename-command", "APPEND", "ATTACH")  # an unknown command forces a repair
    source("SET balance old")
    source("SAVE")
    source("SET balance new")
    process = source.info("server")["process_id"]

    class Restarting(Notes):
        def begin(self, activity, total=None):
            if activity == "finding differences":
                os.kill(process, signal.SIGKILL)
                os.waitid(os.P_PID, process, os.WEXITED | os.WNOWAIT)
                start("redis-server", "--port", str(source.port), "--dir", str(source.dump_file.parent))

    with pytest.raises(MigrationError, match="If the source has lost its data"):
        follow(source, member, lambda: source("ATTACH other 1"), Restarting())
    assert member("GET balance") == b"new"


def test_oversized_write_is_reported_and_the_import_continues(start):
    source = start()
    with (
        LocalCluster(1, redis=True, config=dataclasses.replace(STABLE, max_unit_bytes=1 << 20)) as small,
        client_of(small.leader.engine) as target,
    ):
        report = follow(source, target, lambda: source.mset({"large": bytes(2 << 20), "small": 1}))
        assert (list(report.refused), report.different, target("KEYS *")) == (["b'large'"], [], [b"small"])


def test_a_value_above_16_mib_needs_no_repair(start):
    source, notes = start(), Notes()

    def write():
        source.pipeline().incr("count").set("large", bytes(17 << 20)).incr("count").execute()

    with LocalCluster(1, redis=True) as alone, client_of(alone.leader.engine) as target:
        follow(source, target, write, notes, check=False)
        assert [note for note in notes if "rejected" in note or "copied again" in note] == []
        assert (target("STRLEN large"), target("GET count")) == (17 << 20, b"2")


def test_oversized_transaction_is_applied_in_parts(start):
    source, notes = start(), Notes()

    def write():
        pipe = source.pipeline()
        for n in range(6):
            pipe.incr("count").set(n, bytes(600_000)).move(n, 3)
        pipe.execute()

    with (
        LocalCluster(1, redis=True, config=dataclasses.replace(STABLE, max_unit_bytes=1 << 20)) as small,
        client_of(small.leader.engine) as target,
    ):
        assert follow(source, target, write, notes).different == []
        assert [note for note in notes if "rejected" in note or "copied again" in note] == []
        assert assert_equal(source, target) == 7


@pytest.mark.long
def test_switchover_after_the_source_dies_lists_rejected_commands(start, member, monkeypatch):
    source = start("redis-server", "--rename-command", "APPEND", "ATTACH")

    class Killing(Notes):
        def note(self, message):
            if "rejected a ATTACH" in message:
                monkeypatch.setattr(following, "RETRY_S", 0)
                monkeypatch.setattr("tenure.migration.connection.RETRY_S", 0.3)
                os.kill(source.info("server")["process_id"], signal.SIGKILL)

    report = follow(source, member, lambda: source("ATTACH log 1"), Killing())
    assert list(report.refused) == ["the source's last writes", "the effects of ATTACH commands"]


def test_full_temporary_directory_error_suggests_tmpdir(start, member):
    source = start("redis-server", "--rdbcompression", "no")
    source("SET large", bytes(1 << 20))
    command = ["prlimit", "--fsize=500000", *command_line("import", "--follow", source.url, member.url)]
    done = subprocess.run(command, stderr=subprocess.PIPE, timeout=HANG_S, check=False)
    assert b"set TMPDIR" in done.stderr
    assert (done.returncode, member("DBSIZE")) == (2, 0)


def test_effects_of_a_rejected_command_are_copied_at_switchover(start, member):
    source, notes = start("redis-server", "--rename-command", "RENAME", "RELABEL"), Notes()
    source("SET old 1 EX 7200")
    follow(source, member, lambda: source("RELABEL old new"), notes, check=False)
    assert any("rejected a RELABEL command" in note for note in notes)
    assert notes[-1] == "1 keys copied again, 1 deleted"
    assert_equal(source, member)


@pytest.mark.parametrize("program", PROGRAMS)
def test_commands_that_the_source_rewrites_need_no_repair(start, member, program):
    source, notes = start(program, "--stream-node-max-entries", "2"), Notes()
    if not source.knows("FCALL"):
        pytest.skip("this server is older")
    lines = [
        *["XADD capped MAXLEN ~ 3 LIMIT 10 * LIMIT 1"] * 8,
        "XADD capped nomkstream limit 10 minid ~ 0 * MAXLEN 1 LIMIT 2",
        *["XADD LIMIT * LIMIT 1"] * 8,
        "XTRIM LIMIT MAXLEN ~ 1 LIMIT 4",
        *["HINCRBYFLOAT prices tea 0.25"] * 2,
    ]
    report = follow(source, member, lambda: list(map(source, lines)), notes)
    assert [note for note in notes if "rejected" in note or "copied again" in note] == []
    assert (report.refused, report.different, assert_equal(source, member)) == ({}, [], 3)


@pytest.mark.parametrize("program", OTHER_PROGRAMS)
def test_newer_commands_and_field_ttls_are_replayed(start, member, program):
    source = start(program)
    if not source.knows("MSETEX"):
        pytest.skip("this server is older")
    source("HSETEX early EX 7200 FIELDS 1 f v")
    lines = ["MSETEX 2 a 1 b 2 EX 7200", "SET a 3 IFEQ 1", "HSET late f v", "HEXPIRE late 7200 FIELDS 1 f"]
    report = follow(source, member, lambda: list(map(source, lines)))
    assert (report.refused, report.different) == ({}, [])
    for key in ("early", "late"):
        assert member(f"HPEXPIRETIME {key} FIELDS 1 f") == source(f"HPEXPIRETIME {key} FIELDS 1 f") != [-1]
    assert_equal(source, member)


@pytest.fixture
def replay(member):
    checkpoint = Checkpoint("history", 0, 0)
    member("SET", CHECKPOINT_KEY, checkpoint.encode())
    with contextlib.closing(Server(member.url)) as target:
        yield Replay(target, checkpoint, Notes(), exact=True)


def stream(*lines):
    return b"".join(encode_command(line.encode().split()) for line in lines)


@pytest.mark.parametrize("arrives", [True, False])
def test_batch_with_a_lost_reply_is_applied_once(replay, member, monkeypatch, arrives):
    run = Connection.run

    def lose_the_first_transaction(connection, commands):
        if (b"EXEC",) not in commands:
            return run(connection, commands)
        monkeypatch.undo()
        if arrives:
            run(connection, commands)
        connection.close()
        raise Interrupted("lost")

    monkeypatch.setattr(Connection, "run", lose_the_first_transaction)
    replay.apply(CommandParser(0).feed(stream("INCR count")))
    assert member("GET count") == b"1"


def test_transaction_received_byte_by_byte_is_applied_atomically(replay, member):
    parser, data = CommandParser(0), stream("SELECT 3", "MULTI", "FLUSHALL", "INCR a", "SWAPDB 0 3", "INCR b", "EXEC")
    for byte in data:
        assert member("GET a") is None
        replay.apply(parser.feed(bytes([byte])))
    assert member("MGET a b", CHECKPOINT_KEY) == [b"1", None, b"history %d 3" % len(data)]


def test_concurrent_import_is_detected(replay, member):
    member("SET", CHECKPOINT_KEY, "history 999 0")
    with pytest.raises(MigrationError, match="another import"):
        replay.apply(CommandParser(0).feed(stream("INCR count")))
    assert member("GET count") is None
