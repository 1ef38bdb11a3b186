"""Tests for TTLs on hash fields."""

import random

import pytest
from tests.unit.store.field_ttls import FIELD_END, NOW_MS, Group

from tenure._dev.redis_driver import RedisDriver
from tenure._redis.codec import ReplyError, decode
from tenure._store.usage import memory_of


@pytest.fixture
def group():
    made = Group()
    made("HSET h a 1 b 2 c 3")
    assert made("HPEXPIRE h 1000 FIELDS 2 a none") == [1, -2]
    assert made("HPEXPIRE h 2000 FIELDS 1 b") == [1]
    return made


def test_field_expires_on_time_and_hash_disappears_with_its_last_field(group):
    assert group("HPTTL h FIELDS 3 a b c", after_ms=999) == [1, 1001, -1]
    assert group("HKEYS h", after_ms=1000) == [b"b", b"c"]
    assert group("HDEL h c", after_ms=1000) == 1
    assert group("EXISTS h", after_ms=2000) == 0


@pytest.mark.parametrize(("lasting", "entries"), [("other", 1), ("h", 5)], ids=["all", "all but one"])
def test_expired_fields_are_removed_and_freed_in_the_background(lasting, entries):
    group = Group()
    group(f"HSET {lasting} lasting 1")
    before = memory_of(group.machine)[0]
    group("HSETEX h PX 50 FIELDS 1000 " + " ".join(f"f{n} v" for n in range(1000)))
    group.host.collect(NOW_MS + 49)
    index = group.host.index
    assert memory_of(group.machine)[0] > before + 50_000
    group.host.collect(NOW_MS + 50)
    assert group.host.index == index + entries
    group.host.commit()
    assert memory_of(group.machine)[0] < before + 500


@pytest.mark.parametrize(
    ("lines", "key", "database", "ttl_ms"),
    [
        ("HINCRBY h a 1; HINCRBYFLOAT h a 1; HSETEX h KEEPTTL FIELDS 1 a 5; EXPIRE h 9", "h", 0, 1000),
        ("RENAME h g", "g", 0, 1000),
        ("MOVE h 3", "h", 3, 1000),
        ("SWAPDB 0 3", "h", 3, 1000),
        ("COPY h g DB 3; DEL h", "g", 3, 1000),
        ("HSET h a 1", "h", 0, -1),
        ("HSETEX h FIELDS 1 a 1", "h", 0, -1),
        ("HDEL h a; HSETNX h a 1", "h", 0, -1),
        ("DEL h; HSETNX h a 1", "h", 0, -1),
        ("SET h text; DEL h; HSETNX h a 1", "h", 0, -1),
        ("FLUSHDB; HSETNX h a 1", "h", 0, -1),
        ("FLUSHALL; HSETNX h a 1", "h", 0, -1),
        ("RENAME h g; HSETNX h a 1", "h", 0, -1),
        ("HSET g a 1; RENAME g h", "h", 0, -1),
        ("HSET g a 1; COPY g h REPLACE", "h", 0, -1),
    ],
)
def test_field_ttl_survives_moves_but_is_cleared_by_overwrite_or_delete(group, lines, key, database, ttl_ms):
    for line in lines.split(";"):
        group(line)
    assert group(f"HPTTL {key} FIELDS 1 a", database=database) == [ttl_ms]
    group.host.collect(NOW_MS + 1000)
    assert group(f"HEXISTS {key} a", database=database, after_ms=1000) == (ttl_ms == -1)


def test_restore_keeps_field_ttls_and_drops_expired_fields(group):
    payload = group("DUMP h")
    assert group("RESTORE copy 0", payload, after_ms=1500) == b"OK"
    assert group("HPTTL copy FIELDS 3 a b c", after_ms=1500) == [-2, 500, -1]


def test_setting_a_field_ttl_is_rejected_while_an_older_member_is_present(group):
    older = Group(FIELD_END - 1)
    older("HSETEX h FIELDS 3 a 1 b 2 c 3")
    version = older.machine.version
    for line in ("HEXPIRE h 9 FIELDS 1 a", "HGETEX h EX 9 FIELDS 1 a", "HSETEX h EX 9 FIELDS 1 a 2"):
        with pytest.raises(ReplyError, match="upgrade_trial_s"):
            older(line)
    with pytest.raises(ReplyError, match="upgrade_trial_s"):
        older("RESTORE h 0", group("DUMP h"), b"REPLACE")
    assert older.machine.version == version
    assert (older("HTTL h FIELDS 1 a"), older("HPERSIST h FIELDS 1 a")) == ([-1], [-1])
    assert (older("HGETDEL h FIELDS 1 a"), older("HEXPIRE h 0 FIELDS 1 b")) == ([b"1"], [2])


@pytest.mark.parametrize("names", [8, 300], ids=["packed", "trees"])
def test_random_changes_agree_with_a_model_on_the_leader_and_a_follower(names):
    rng, both, now_ms = random.Random(names), RedisDriver(), NOW_MS
    model: dict[bytes, int] = {}

    def call(*words):
        return decode(both.call(*(b"%d" % w if isinstance(w, int) else w for w in words), protocol=3, now_ms=now_ms))

    for _ in range(1000):
        now_ms += rng.randrange(5)
        model = {name: end_ms for name, end_ms in model.items() if not 0 < end_ms <= now_ms}
        fields = sorted({b"%d" % rng.randrange(names) for _ in range(rng.randrange(1, 9))})
        ttl_ms, kind = rng.randrange(1, 300), rng.randrange(4)
        if kind == 0:
            call(b"HSET", b"h", *(word for name in fields for word in (name, b"v")))
            model |= dict.fromkeys(fields, 0)
        elif kind == 1:
            call(b"HSETEX", b"h", b"PX", ttl_ms, b"FIELDS", len(fields), *(w for name in fields for w in (name, b"v")))
            model |= dict.fromkeys(fields, now_ms + ttl_ms)
        elif kind == 2:
            call(b"HPEXPIRE", b"h", ttl_ms, b"FIELDS", len(fields), *fields)
            model |= {name: now_ms + ttl_ms for name in fields if name in model}
        expected = [model.get(name, -2) or -1 for name in fields]
        assert (call(b"HPEXPIRETIME", b"h", b"FIELDS", len(fields), *fields), call(b"HLEN", b"h")) == (
            expected,
            len(model),
        )
