"""Tests commands and transactions while many expired keys or fields await removal."""

import random

import pytest
from tests.unit.store.expiring_leader import NOW_MS, ONLY_THE_TIME, Leader

from tenure._dev.redis_driver import RedisDriver
from tenure._redis.codec import decode, encode
from tenure._store import locks, transaction
from tenure._store.driver import KINDS

MANY = 3000
OWN_DATABASE = 16


@pytest.fixture
def leader():
    """A leader whose `old...` keys and fields have expired by its clock, but not yet in the log."""
    made = Leader()
    made.request(transaction.encode(0, 0, {}, [], {b"old%04d" % n: (b"v", 10) for n in range(MANY)}))
    made(f"HSETEX h PX 10 FIELDS {MANY} " + " ".join(f"old{n:04} v" for n in range(MANY)))
    made("HSET h stays 1")
    made("HSETEX h PX 1000 FIELDS 1 later 2")
    made("SET old1000later v PX 1000")
    made.now_ms += 10
    return made


# ---- commands


@pytest.mark.parametrize(
    ("line", "reply"),
    [("HGET h stays", b"1"), ("HMGET h later none", [b"2", None]), ("HPTTL h FIELDS 1 later", [990]), ("EXISTS h", 1)],
)
def test_a_read_of_a_live_field_logs_nothing(leader, line, reply):
    assert (leader(line), leader.logged) == (reply, 0)


@pytest.mark.parametrize(
    ("line", "reply"),
    [
        ("HGET h old0007", None),
        ("HTTL h FIELDS 1 old0007", [-2]),
        ("HLEN h", 2),
        ("HKEYS h", [b"later", b"stays"]),
        ("HSCAN h 0 COUNT 9999 NOVALUES", [b"0", [b"later", b"stays"]]),
        ("KEYS *", [b"h", b"old1000later"]),
        ("SCAN 0 COUNT 9999", [b"0", [b"h", b"old1000later"]]),
    ],
)
def test_read_of_expired_item_makes_the_expiry_permanent(leader, line, reply):
    assert (leader(line), leader.logged) == (reply, ONLY_THE_TIME)
    leader.now_ms -= 10  # the next leader's clock is behind
    assert (leader(line), leader.logged) == (reply, 0)
    assert (leader("GET old0007"), leader.logged, leader("DBSIZE")) == (None, 0, 2)


@pytest.mark.parametrize("command", ["SCAN", "HSCAN h"])
def test_expired_entries_count_towards_scan_count(leader, command):
    cursor, calls = None, 0
    while cursor != b"0":
        cursor, _ = leader(command, cursor or b"0", b"COUNT", b"100")
        calls += 1
    assert calls == MANY // 100 + 1


def test_hrandfield_and_randomkey_skip_expired_items(leader):
    assert {leader("HRANDFIELD h") for _ in range(60)} == set(leader("HRANDFIELD h -60")) == {b"later", b"stays"}
    assert sorted(leader("HRANDFIELD h 5")) == [b"later", b"stays"]
    assert {leader("RANDOMKEY") for _ in range(20)} <= {b"h", b"old1000later"}
    leader("DEL old1000later")
    assert {leader("RANDOMKEY") for _ in range(20)} == {b"h"}
    leader("DEL h")
    assert leader("RANDOMKEY") is None


@pytest.mark.parametrize("line", ["HINCRBY h old0007 5", "HSETNX h old0007 5", "HSETEX h KEEPTTL FIELDS 1 old0007 5"])
def test_write_to_an_expired_field_removes_only_that_field(leader, line):
    leader(line)
    assert leader.entries[-1].count(b"old") == 2
    assert (leader("HGET h old0007"), leader("HTTL h FIELDS 1 old0007")) == (b"5", [-1])


def test_hash_with_only_expired_fields_is_missing_for_python_reads(leader):
    assert (leader("HDEL h stays later old0001"), leader("EXISTS h")) == (2, 0)
    assert leader.machine.ttl_ms(b"h") is None


COMMANDS = """
HGET h @; HMGET h @ @; HEXISTS h @; HSTRLEN h @; HLEN h; HGETALL h; HVALS h; HSCAN h 0 COUNT 9999; DUMP h; TYPE h;
HPTTL h FIELDS 2 @ @; SORT_RO l BY nosort GET *->@; HSET h @ 1 @ 2; HSETNX h @ 3; HINCRBY h @ 1; HDEL h @ @ @;
HINCRBYFLOAT h @ 1; HPERSIST h FIELDS 1 @; HPEXPIRE h 30 NX FIELDS 2 @ @; HPEXPIRE h 30 GT FIELDS 2 @ @;
HGETDEL h FIELDS 2 @ @; HGETEX h PX 9 FIELDS 1 @; HGETEX h PERSIST FIELDS 1 @; HSETEX h KEEPTTL FIELDS 1 @ 4;
HSETEX h FNX PX 40 FIELDS 2 @ 5 @ 6; HSETEX h FXX FIELDS 1 @ 7; COPY h g REPLACE; HGETALL g; HSETNX g @ 1
"""


@pytest.mark.system(keep=1)
@pytest.mark.parametrize("names", [3, 40, 1000])
def test_lazy_and_eager_field_expiry_give_the_same_replies(names):
    rng, eager, lazy = random.Random(names), Leader(), RedisDriver()
    fill = f"HSETEX h PX 5 FIELDS {names} " + " ".join(f"{n} 0" for n in range(names))
    for number in range(3000):
        line = "RPUSH l h" if number == 0 else fill if number % 50 == 1 else rng.choice(COMMANDS.split(";"))
        words = [word.replace("@", str(rng.randrange(names))).encode() for word in line.split()]
        eager.now_ms += rng.randrange(3)
        while eager.collect():
            pass
        assert lazy.call(*words, protocol=3, now_ms=eager.now_ms) == eager.request(encode(words)), words[:9]


# ---- transactions

RANGES = [(b"", None), (b"old", b"p"), (b"old0", b"old2")]  # each takes a different counting path


@pytest.mark.parametrize("read", RANGES)
def test_removing_expired_keys_causes_no_transaction_conflict(leader, read):
    leader("DEL h")
    then = leader.machine.hold()
    assert then.count_live(*read) == 1
    leader.collect()
    assert leader.commits(then, [b"old0000", b"old2999", b"old1000later"], [read])


@pytest.mark.parametrize("read", [{"keys": [b"old1000later"]}, *({"ranges": [one]} for one in RANGES)], ids=str)
@pytest.mark.parametrize("change", ["expiry", "DEL old1000later", "SET old1000later w"])
def test_conflict_on_a_live_key_is_detected_among_expired_keys(leader, read, change):
    leader("DEL h")
    then = leader.machine.hold()
    if change == "expiry":
        leader.now_ms += 990
    else:
        leader(change)
    assert not leader.commits(then, **read)
    assert leader.commits(leader.machine.hold(), **read)


def test_watch_detects_field_expiry_before_removal(leader):
    def is_executed(watched):
        # See _redis/commands/request.pxd for the encoding.
        return decode(leader.request(b"\x01\x83\x01\x00" + watched)) == []

    watched = leader.request(b"\x01\x40\x00\x01\x01h")
    leader.now_ms += 989
    assert is_executed(watched)
    leader.now_ms += 1
    assert not is_executed(watched)


def test_transaction_logs_expiry_of_overwritten_key(leader):
    leader.request(transaction.encode(0, 0, {}, [], {b"old0007": (b"new", 0)}))
    assert leader.entries[-1].count(b"old") == 2


# ---- background removal


def test_expiry_backlog_does_not_delay_locks_or_other_databases(leader):
    leader("SET key v PX 1", database=9)
    leader.request(locks.encode(locks.ACQUIRE, b"door", 1, 1))
    assert (leader.machine.count(9), leader.machine.count(OWN_DATABASE)) == (1, 1)
    leader.now_ms += 1
    leader.collect()
    assert (leader.machine.count(9), leader.machine.count(OWN_DATABASE)) == (0, 0)
    assert MANY - 200 < leader.machine.count() < MANY


@pytest.mark.parametrize("level", [16, KINDS])
@pytest.mark.parametrize("events", [b"", b"KEA"])
@pytest.mark.parametrize("size", [900, 12_000, 30_000])
def test_expiry_step_logs_at_most_max_unit_bytes(size, events, level):
    leader, long = Leader(65536, level), b"k" * size
    leader("HSET", long, b"stays", b"1")
    for n in range(100):
        leader("PSETEX", long + b"%d" % n, b"1", b"v")
        leader("HSETEX", long, b"PX", b"1", b"FIELDS", b"1", long + b"%d" % n, b"v")
    leader("TENURE.NOTICES", events)
    leader.now_ms += 1
    assert max(iter(leader.collect, 0)) <= 65536
    assert leader.driver.due_ms > 2 * NOW_MS, "nothing with a TTL is left"


def test_oversized_expired_key_does_not_block_removal_of_others():
    before, leader = Leader(), Leader(65536)
    before("PSETEX", b"k" * 200_000, b"1", b"v")
    leader.driver.apply(before.entries[0])
    leader("SET short v PX 2")
    leader.now_ms += 2
    assert max(iter(leader.collect, 0)) < 100
    assert (leader.machine.count(), leader("KEYS *")) == (1, [])
