"""A large store takes a snapshot once its log is an eighth of its size, unless that log would be slow to replay."""

import shutil
from pathlib import Path

import pytest
from tests.harness.waiting import wait_until

from tenure._redis.codec import encode
from tenure._store import deduplication
from tenure._store.machine import KeyValueMachine
from tenure.engine._notices.memory_limit import spare_bytes

from .large_store import (
    CONFIG,
    DUE,
    EVERY,
    MB,
    await_snapshot_after,
    config_with,
    fill,
    increment,
    run,
    snapshot_index,
    snapshots,
    snapshots_since,
)


@pytest.fixture
def cluster(clusters):
    return clusters(1, config=CONFIG, machine=KeyValueMachine)


@pytest.fixture
def engine(cluster):
    return cluster.leading_engine()


def written_bytes():
    return int(Path("/proc/self/io").read_text().split("wchar:")[1].split()[0])


@pytest.mark.long
def test_small_writes_take_a_snapshot_at_an_eighth_of_the_store_even_across_a_restart(cluster, engine):
    """An increment counts as about 150 bytes, so an eighth of 56 MB is about 47,000 of them."""
    filled, before = fill(engine, 56), written_bytes()
    increment(engine, 20_000)
    cluster.kill(1)
    cluster.start(1)
    cluster.elect(1)
    engine = cluster.leading_engine()
    increment(engine, 20_000)
    assert (snapshots(engine), snapshot_index(engine)) == (0, filled)

    increment(engine, 12_000)
    taken = await_snapshot_after(engine, filled)
    assert 43_000 < taken - filled < 52_000
    assert (written_bytes() - before) / 52_000 < 2000
    wait_until(lambda: engine.status().first_index == taken - EVERY + 1, "the long log stays in memory")
    assert cluster.stores[1].increment("visits") == 52_001


def test_stored_answers_do_not_shorten_the_wait(engine):
    """Each write of a shared store also stores its answer, and drops the previous one."""
    filled, count = fill(engine), snapshots(engine)
    for number in range(1, 16_000):  # an eighth of the store is about 22,000 of them
        engine.propose(deduplication.encode(7, number, number, encode([b"INCR", b"visits"])))
    assert (snapshot_index(engine), snapshots_since(engine, count)) == (filled, 0)


def test_bulk_writes_do_not_rewrite_a_large_store_but_emptying_it_ends_the_wait(cluster, engine):
    """Copies of a value share its memory, but a snapshot would contain each of them."""
    if min(shutil.disk_usage(cluster.directory).free, spare_bytes()) < 2500 * MB:
        pytest.skip("needs 2.5 GB of free disk space and memory")
    run(engine, "SET", "picture", bytes(MB))
    for number in range(640):
        run(engine, "COPY", "picture", f"copy/{number}")
    for _ in range(70):  # more than 64 MiB, but less than an eighth of the store
        run(engine, "SET", "picture", bytes(MB))
    emptied = run(engine, "FLUSHALL")
    assert await_snapshot_after(engine, 0) == emptied
    assert snapshots(engine) == 1


def test_small_store_takes_a_snapshot_after_ten_thousand_entries(engine):
    filled = fill(engine, 8)
    increment(engine, EVERY)
    assert await_snapshot_after(engine, filled) == filled + EVERY


def test_another_value_of_snapshot_every_is_obeyed(clusters):
    engine = clusters(1, config=config_with(snapshot_every=200), machine=KeyValueMachine).leading_engine()
    filled = fill(engine)
    increment(engine, 200)
    assert await_snapshot_after(engine, filled) == filled + 200


def set_bits(engine):
    for bit in range(80):
        run(engine, "SETBIT", "picture/0", bit, 1)


def append(engine):
    for _ in range(80):
        run(engine, "APPEND", "picture/0", "x")


def copy_a_large_set(engine):
    run(engine, "SADD", "tags", *range(10_000))
    for _ in range(8):
        run(engine, "COPY", "tags", "copy", "REPLACE")


def copy_and_extend_a_small_set(engine):
    run(engine, "SADD", "tags", *range(100))
    for _ in range(700):
        run(engine, "COPY", "tags", "copy", "REPLACE")
        run(engine, "SADD", "copy", bytes(100))


def set_small_keys(engine):
    for number in range(80):
        run(engine, "MSET", *(word for key in range(1000) for word in (key, number)))


def change_scores(engine):
    for number in range(40):
        run(engine, "ZADD", "ranking", *(word for member in range(1000) for word in (number, member)))


def set_keys_with_ttls(engine):
    for number in range(40):
        run(engine, "EVAL", "for key = 1, 1000 do redis.call('set', key, ARGV[1], 'ex', 3600) end", 0, number)


@pytest.mark.parametrize(
    "copy",
    [
        set_bits,
        append,
        copy_a_large_set,
        copy_and_extend_a_small_set,
        set_small_keys,
        change_scores,
        set_keys_with_ttls,
    ],
)
def test_log_that_is_slow_to_replay_gets_its_snapshot_after_ten_thousand_entries(engine, copy):
    filled = fill(engine)
    copy(engine)
    increment(engine, filled + EVERY - engine.applied_index)
    assert await_snapshot_after(engine, filled) == filled + EVERY


def test_copies_before_the_latest_snapshot_and_ordinary_writes_do_not_end_the_wait(engine):
    fill(engine)
    set_bits(engine)
    engine.take_snapshot()
    before = snapshots(engine)
    for number in range(DUE // 5):
        run(engine, "HSET", f"hash/{number // 200}", number, number)
        run(engine, "ZADD", "ranking", number, number)
        run(engine, "RPUSH", "queue", number)
        run(engine, "SETBIT", "flags", number, 1)
        run(engine, "SET", f"session/{number}", number, "EX", 3600)
    assert snapshots_since(engine, before) == 0


@pytest.mark.long
def test_follower_postpones_its_snapshot_and_counts_copies_like_the_leader(clusters):
    cluster = clusters(2, config=CONFIG, machine=KeyValueMachine)
    leader, (follower,) = cluster.leading_engine(), cluster.following_engines()
    fill(leader)
    cluster.converge()
    follower.take_snapshot()
    increment(leader, DUE)
    overdue = leader.applied_index
    set_bits(leader)
    for member in (leader, follower):
        await_snapshot_after(member, overdue)
        assert snapshots(member) == 2


def test_shared_log_grows_to_half_of_all_stores_before_an_idle_group_is_rewritten(clusters):
    cluster = clusters(1, config=config_with(segment_bytes=2 << 20), machine=KeyValueMachine, groups=2)
    idle, busy = cluster.engines[1].groups
    fill(idle, 60)
    for group in (idle, busy, idle, busy):  # the log on disk starts after each group's second newest snapshot
        run(group, "INCR", "visits")
        group.take_snapshot()
    before, pinned = snapshots(idle), run(idle, "INCR", "visits")

    def write(megabytes):
        for _ in range(megabytes * 10):
            run(busy, "SET", "picture", bytes(MB // 10))

    write(24)
    increment(busy, 1000)  # lets the loop tick
    assert len(list((cluster.directory / "1").glob("wal-*"))) > 10
    assert snapshots(idle) == before
    write(10)
    await_snapshot_after(idle, pinned - 1)
    wait_until(lambda: len(list((cluster.directory / "1").glob("wal-*"))) < 16, "the log keeps growing")
