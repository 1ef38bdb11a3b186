"""A backlog of expired items must not fail commands or produce oversized log entries."""

import pytest

from tenure._redis.codec import encode
from tenure._store.host_driver import HostDriver
from tenure._store.store_driver import StoreDriver

from .expiring_leader import ONLY_THE_TIME, Leader

UNIT = 65536


@pytest.mark.parametrize("command", ["SORT", "SORT_RO"])
@pytest.mark.parametrize(("write", "pattern"), [("SET @ 7 PX 1", "@"), ("HSETEX @ PX 1 FIELDS 1 f 7", "@->f")])
def test_sort_by_and_get_patterns_skip_expired_keys(command, write, pattern):
    leader, prefix = Leader(UNIT), "k" * 2000
    for n in range(1000):
        leader(write.replace("@", f"{prefix}{n}"))
        leader(f"RPUSH l {n}")
    pattern = pattern.replace("@", f"{prefix}*")
    line = f"{command} l BY {pattern} LIMIT 0 2 GET {pattern}"
    assert (leader(line), leader.logged) == ([b"7", b"7"], 0)
    leader.now_ms += 1
    assert (leader(line), leader.logged) == ([None, None], ONLY_THE_TIME)


def test_expiring_a_long_field_with_keyspace_events_fits_in_one_entry():
    leader, key, field = Leader(16 * UNIT), b"k" * (3 * UNIT), b"f" * (12 * UNIT)
    leader("HSET", key, b"stays", b"1", field, b"v")
    leader("HPEXPIRE", key, b"1", b"FIELDS", b"1", field)
    leader("TENURE.NOTICES KEA")
    leader.now_ms += 1
    assert 0 < leader.collect() <= 16 * UNIT
    assert leader.collect() == 0


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize(("key", "commits"), [("new", True), ("read", False)])
def test_expired_write_conflicts_with_a_range_read_only_if_it_overwrote_a_key(key, commits, is_removed):
    leader = Leader()
    leader("SET read v")
    then = leader.machine.hold()
    leader(f"SET {key} w PX 1")
    leader.now_ms += 1
    if is_removed:
        leader.collect()
    assert leader.commits(then, ranges=[(b"a", b"s")]) == commits


def test_rejected_entry_rolls_back_the_keyspace_events_setting():
    store = StoreDriver()
    host = HostDriver(store.machine())
    host.evaluate(encode([b"TENURE.NOTICES", b"KEA"]))
    assert store.entry()
    store.refused()
    host.evaluate(encode([b"SET", b"key", b"value"]))
    assert b"keyspace" not in store.entry()
