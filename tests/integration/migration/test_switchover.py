"""Switchover in `tenure import --follow` checks only recent writes, yet finds every difference."""

import collections
import functools
import time

import pytest
from tests.harness.progress_notes import Notes
from tests.harness.waiting import HANG_S, wait_until

from tenure.migration import comparison, early_ttls, following
from tenure.migration.connection import Connection
from tenure.migration.replay import Replay
from tenure.migration.report import Report
from tenure.migration.unfinished import CHECKPOINT_KEY

from .data import LIBRARY, assert_equal, fill
from .imports import follow
from .servers import OTHER_PROGRAMS, PROGRAMS, Client

ABOUT_KEYS = (b"SCAN", b"DUMP", b"EXISTS", b"PEXPIRETIME", b"PEXPIREAT", b"RESTORE")


@pytest.fixture(autouse=True)
def _short_waits(monkeypatch):
    monkeypatch.setattr(following, "QUIET_PERIOD_S", 0.02)
    monkeypatch.setattr(following, "POLL_TIMEOUT_S", 0.01)


@pytest.fixture
def sent(monkeypatch):
    """Count the key commands that the import sends to either server."""
    counts, run = collections.Counter(), Connection.run

    def counting(connection, commands):
        counts.update(one[0] for one in commands if one[0] in ABOUT_KEYS and CHECKPOINT_KEY not in one)
        return run(connection, commands)

    monkeypatch.setattr(Connection, "run", counting)
    return counts


def follow_through(source, target, *steps, notes=None, **options):
    """Run the steps between import rounds, then switch over. A step is repeated while it returns False."""
    left = list(steps)
    give_up = time.monotonic() + HANG_S

    def switch_requested():
        assert time.monotonic() < give_up
        if left and left[0]() is not False:
            del left[0]
        return not left

    options = {"replace": False, "check": True, "drop_field_ttls": False} | options
    return following.follow(source.url, target.url, Notes() if notes is None else notes, switch_requested, **options)


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("way", ["exact", "repair", "no check"])
def test_switchover_cost_is_independent_of_untouched_keys(start, member, sent, way):
    source, counts = start("redis-server", "--rename-command", "APPEND", "ATTACH"), []

    def write():
        source("SET 1 changed EX 9000")
        source("ATTACH 2 more" if way == "repair" else "DEL 2")
        sent.clear()

    for size in (10, 1200):
        member("FLUSHALL")
        pipe = source.pipeline(transaction=False)
        for n in range(size):
            pipe.set(n, n, ex=7200 if n % 2 else None)
        pipe.execute()
        report = follow(source, member, write, check=way != "no check")
        counts.append(dict(sent))
        assert report == Report(assert_equal(source, member))
    assert counts[0] == counts[1]
    assert 0 < sum(counts[1].values()) < 30


@pytest.mark.long
def test_idle_keys_are_compared_before_switchover(start, member, sent, monkeypatch):
    monkeypatch.setattr(comparison, "MIN_UNCHANGED_S", 0.01)
    source = start()

    def write():
        source.mset(dict.fromkeys(range(700), 1))

    report = follow_through(source, member, write, lambda: sent[b"DUMP"] >= 2 * 700, sent.clear)
    assert (report, sent) == (Report(700), {})


@pytest.mark.long
def test_frequently_changing_large_key_is_reread_only_once(start, member, sent, monkeypatch):
    monkeypatch.setattr(comparison, "MIN_UNCHANGED_S", 0.0)
    source = start()
    source("RPUSH large", bytes(2 << 20))
    rounds = [lambda: source("RPUSH large 1"), lambda: None, lambda: None] * 3
    assert follow_through(source, member, *rounds) == Report(1)
    assert sent[b"DUMP"] == 2 * 2


def test_target_write_after_key_comparison_is_detected(start, cluster, member):
    source = start()
    fill(source, 10)
    lines = ["SET new 1", "DEL bits:0", "PERSIST session:0", "LSET list:0 0 z", "EXPIRE set:0 9000", "PFADD hll:0 z"]
    lines += ["XACK jobs workers 1-8", "XTRIM stream:0 MAXLEN 0", "HINCRBY hash:0 count 1"]

    def meddle():
        for line in lines:
            member(line)
        cluster.leader.set("string:0", b"from Python")
        with Client(member.port, 3) as third, Client(member.port, 5) as fifth:
            third("INCR elsewhere")
            fifth("SET zset:0 1")

    expected = [repr(line.split()[1].encode()) for line in lines]
    expected += ["b'string:0'", "b'elsewhere' in database 3", "b'zset:0' in database 5"]
    assert sorted(follow(source, member, meddle).different) == sorted(expected)


@pytest.mark.long
def test_initial_copy_errors_are_detected_in_untouched_keys(start, member):
    source = start()
    source("MSET same 1 changed 1 lost 1")

    class Meddling(Notes):
        def note(self, message):
            if message.startswith("first copy"):
                member.pipeline().set("changed", 2).delete("lost").set("extra", 1).execute()

    assert sorted(follow(source, member, notes=Meddling()).different) == ["b'changed'", "b'extra'", "b'lost'"]


@pytest.mark.parametrize("program", PROGRAMS)
def test_write_lost_in_replay_is_detected_in_every_affected_key(start, member, monkeypatch, program):
    source = start(program)
    if not source.knows("FCALL"):
        pytest.skip("this server is older")
    fill(source, 10)
    monkeypatch.setattr(Replay, "_batch", lambda *_: [])
    lines = {
        "MSET first 1 second 2": ["first", "second"],
        "RENAME hash:0 renamed": ["hash:0", "renamed"],
        "ZUNIONSTORE union 1 zset:0": ["union"],
        "SORT list:0 ALPHA STORE sorted": ["sorted"],
        "BITOP NOT inverse bits:0": ["inverse"],
        "XGROUP CREATE stream:0 readers 0": ["stream:0"],
        "MOVE set:0 7": ["set:0"],
    }
    expected = [repr(key.encode()) for keys in lines.values() for key in keys] + ["b'set:0' in database 7"]
    assert sorted(follow(source, member, lambda: list(map(source, lines))).different) == sorted(expected)


@pytest.mark.parametrize("cause", ["flush", "swap", "broken watch", "unknown command"])
def test_all_keys_are_rechecked_when_changed_keys_are_unknown(start, member, cause):
    source, notes = start("redis-server", "--rename-command", "FLUSHDB", "WIPE"), Notes()
    source("MSET kept 1 moved 2")
    source("MOVE moved 3")

    def change():
        with Client(member.port, 3) as target, Client(source.port, 3) as origin:
            if cause == "broken watch":
                assert member("CLIENT KILL TYPE pubsub") == 1
            {
                "flush": lambda: target("FLUSHDB"),
                "swap": lambda: member("SWAPDB 3 4"),
                "broken watch": lambda: target("INCR moved"),
                "unknown command": lambda: origin("WIPE"),
            }[cause]()

    report = follow(source, member, change, notes)
    assert any("all keys will be compared again" in note for note in notes)
    if cause == "unknown command":
        assert report == Report(assert_equal(source, member))
    else:
        assert "b'moved' in database 3" in report.different


@pytest.mark.long
def test_full_recomparison_runs_before_switchover(start, member, sent, monkeypatch):
    monkeypatch.setattr(comparison, "RESWEEP_DELAY_S", 0.01)
    source, notes = start(), Notes()
    source("SET kept 1")
    steps = (lambda: source("SWAPDB 0 3"), lambda: "all keys have been compared again" in notes, sent.clear)
    assert follow_through(source, member, *steps, notes=notes) == Report(1)
    assert sent[b"SCAN"] == 0


@pytest.mark.long
def test_target_without_tracking_is_fully_compared_at_switchover(start):
    source, target, notes = start(), start("redis-server", "--rename-command", "SUBSCRIBE", ""), Notes()
    source("MSET same 1 changed 1")
    source("EXPIRE same 7200")
    assert follow(source, target, lambda: target("INCR changed"), notes).different == ["b'changed'"]
    assert any("all keys will be compared when you switch over" in note for note in notes)
    assert 0 < target("TTL same") <= 7200


def test_local_write_to_a_writable_replica_is_detected(start, member):
    primary = start("redis-server", "--repl-ping-replica-period", "1")
    replica = start("redis-server", "--replicaof", "127.0.0.1", str(primary.port), "--replica-read-only", "no")
    wait_until(lambda: replica.info("replication")["master_link_status"] == "up")
    assert follow(replica, member, lambda: replica("SET local 1")).different == ["b'local'"]


def test_ttl_on_the_target_is_suspended_again_as_it_nears_expiry(start, member, monkeypatch):
    source, notes, ahead_ms = start(), Notes(), [0]
    monkeypatch.setattr(early_ttls, "now_ms", lambda: time.time_ns() // 10**6 + ahead_ms[0])
    source("SET session 1 EX 7200")

    def come_near():
        assert member("TTL session") <= 7200
        ahead_ms[0] = 7_100_000

    report = follow_through(source, member, come_near, lambda: member("TTL session") > 10**9, notes=notes)
    assert report == Report(assert_equal(source, member))
    assert not any("copied again" in note for note in notes)


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("check", [True, False])
def test_key_that_expires_on_the_target_during_a_stall_is_recopied(start, member, monkeypatch, check):
    source, ahead_ms = start(), [0]
    monkeypatch.setattr(early_ttls, "now_ms", lambda: time.time_ns() // 10**6 + ahead_ms[0])
    source("SET session 1 EX 7200")

    def stall():
        source("EXPIRE session 90000")
        ahead_ms[0] = 7_300_000
        member("DEL session")  # simulate expiry

    assert follow(source, member, stall, check=check) == Report(assert_equal(source, member))


@pytest.mark.long
def test_differing_function_library_is_reported_at_switchover(start, member):
    source = start()
    source("FUNCTION LOAD", LIBRARY)
    assert follow(source, member, lambda: member("FUNCTION FLUSH")).different == ["function library b'#!lua name=one'"]


class DuringQuiet(Notes):
    """Runs the next step each time the switchover waits for writers to stop."""

    def __init__(self, *steps):
        self.steps = list(steps)

    def begin(self, activity, total=None):
        if activity == "waiting for the writers to stop" and self.steps:
            self.steps.pop(0)()


@pytest.mark.parametrize("program", PROGRAMS)
def test_switchover_waits_for_a_client_that_only_deletes(start, member, program):
    source = start(program)
    if not source.knows("FCALL"):
        pytest.skip("this server is older")
    source.pipeline().mset(dict.fromkeys("abcde", 1)).expire("b", 60).expire("c", 7200).execute()
    source("HSET hash f 1 g 2")
    lines = ["DEL a", "UNLINK b", "GETDEL c", "HDEL hash f", "DEL d e"]
    notes = DuringQuiet(*(functools.partial(source, line) for line in lines), lambda: None)
    assert follow(source, member, notes=notes) == Report(1)
    assert notes.steps == []


@pytest.mark.long
def test_expiring_keys_do_not_delay_switchover(start, member):
    source = start()
    source("SET lasting 1")

    def write():
        source("SET brief 1 PX 300")

    notes = DuringQuiet(lambda: wait_until(lambda: not source("EXISTS brief")))
    assert follow(source, member, write, notes) == Report(1)
    assert not any("clients are still writing" in note for note in notes)


@pytest.mark.parametrize("program", OTHER_PROGRAMS)
def test_expiring_fields_do_not_delay_switchover(start, member, program):
    source = start(program)
    if not source.knows("HPEXPIRE"):
        pytest.skip("this server is older")
    for key, ttl_ms in (("first", 1), ("second", 1500)):
        source("HSET", key, "f", 1)
        source("HPEXPIRE", key, ttl_ms, "FIELDS", 1, "f")
    wait_until(lambda: source("DBSIZE") == 1)
    notes = DuringQuiet(lambda: wait_until(lambda: source("DBSIZE") == 0))
    assert follow(source, member, notes=notes, drop_field_ttls=True, allow_empty=True) == Report()
    assert not any("clients are still writing" in note for note in notes)
