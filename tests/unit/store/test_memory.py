"""Tests for the store's memory use: per-key overhead, leaks and limits."""

import json
import os
import random
import resource
import subprocess
import sys
import time
from itertools import pairwise
from pathlib import Path

import pytest
from tests.harness.speed import took_less

from tenure._dev.tree_stress import VersionedMap
from tenure._redis.codec import encode
from tenure._store.machine import KeyValueMachine
from tenure._store.store_driver import HostDriver, StoreDriver

SRC = Path(__file__).resolve().parents[3] / "src"
OVERHEAD_BYTES = 60
LONGEST_STEP_NS = 2_000_000
ROUNDS = 8  # memory grows in 64 KiB steps, possibly in each early round
ENTRIES = 60_000
KEYS = 10_000
ALLOWED_KIB = 64


@pytest.fixture
def store():
    store = StoreDriver()
    store.lead(1, 0)
    return store


def commit(store: StoreDriver, index: int) -> None:
    entry = store.entry()
    assert entry is not None
    store.logged(index)
    assert store.apply(index, 1, entry) == 0


def fill(store: StoreDriver, keys: int) -> None:
    """Write `keys` keys, 1,000 per entry."""
    for begin in range(0, keys, 1000):
        store.begin_atomic_write()
        for number in range(begin, begin + 1000):
            store.string(0, b"key:%012d" % (number * 7919 % keys), b"v" * 64)
        commit(store, begin // 1000 + 1)
        store.tidy()


def test_per_key_overhead_is_under_60_bytes(store):
    empty = store.bytes_in_use
    fill(store, 100_000)
    each = (store.bytes_in_use - empty) / 100_000 - 16 - 64
    print(f"a key takes {each:.1f} bytes besides its own")
    assert each < OVERHEAD_BYTES


def test_repeated_fill_and_flush_does_not_leak(store):
    found = []
    for turn in range(40):
        store.begin_atomic_write()
        for number in range(400):
            store.string(0, b"%d" % number, b"v" * 100)
        store.element(0, b"set", 3, b"%d" % turn)
        commit(store, 2 * turn + 1)
        store.begin_atomic_write()
        store.flush(0)
        commit(store, 2 * turn + 2)
        while store.tidy():
            pass
        found.append(store.bytes_in_use)
    assert max(found[5:]) <= max(found[:5])


def test_repeated_snapshot_loads_do_not_leak(store):
    fill(store, 10_000)
    whole = list(store.dump())
    other = StoreDriver()
    found = []
    for _ in range(12):
        other.load(whole)
        while other.tidy():
            pass
        found.append(other.bytes_in_use)
    assert max(found[3:]) <= max(found[:3])
    assert other.digest == store.digest


@pytest.mark.uninstrumented  # sanitizers cause extra page faults
def test_updating_a_large_value_reuses_memory(store):
    """The kernel must zero new pages, which would dominate the cost of an update."""
    store.begin_atomic_write()
    store.string(0, b"large", bytes(16 << 20))
    commit(store, 1)
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    for index in range(2, 22):
        store.begin_atomic_write()
        store.splice(0, b"large", index, 1, b"x")
        commit(store, index)
        store.tidy()
    pages = resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before
    assert pages < 20 * (16 << 20) // resource.getpagesize() / 2


@pytest.mark.parametrize("seed", range(3))
def test_large_values_do_not_corrupt_each_other(store, seed):
    rng, model, empty = random.Random(seed), {}, store.bytes_in_use
    for index in range(1, 150):
        key, size = b"%d" % rng.randrange(8), rng.choice([1000, 100_000, 900_000, 1 << 20, 3 << 20])
        store.begin_atomic_write()
        if rng.random() < 0.3:
            store.drop(0, key)
            model.pop(key, None)
        else:
            model[key] = b"%08d" % index * (size // 8)
            store.string(0, key, model[key])
        store.string(0, b"last", b"%d" % index)
        commit(store, index)
        for _ in range(rng.randrange(3)):
            store.tidy()
        if index % 10 == 0:
            assert {key: store.live(0, key) for key in model} == model
    store.begin_atomic_write()
    store.flush(0)
    commit(store, 1000)
    while store.tidy():
        pass
    assert store.bytes_in_use == empty


def test_full_tree_rejects_inserts_and_keeps_its_contents():
    tree, model = VersionedMap(limit=3 << 20), {}

    def fill() -> None:
        for number in range(100_000):
            key = b"%d" % (number * 7919 % 100_000)
            tree.put(key, b"v" * 100)
            model[key] = b"v" * 100

    with pytest.raises(MemoryError, match="full"):
        fill()
    assert len(model) > 10_000
    assert tree.fault() is None
    assert tree.items() == sorted(model.items())
    for key in list(model)[:5000]:
        tree.remove(key)
        del model[key]
    tree.seal(1)
    tree.commit(1)
    while tree.tidy():
        pass
    tree.put(b"fits", b"again")
    model[b"fits"] = b"again"
    assert tree.items() == sorted(model.items())


@pytest.mark.figures
def test_freeing_a_million_keys_proceeds_in_short_steps():
    """Takes the best of three runs, to exclude noise from other processes."""
    longest = []
    while len(longest) < 3 and (not longest or longest[-1] >= LONGEST_STEP_NS):
        tree, steps = VersionedMap(), []
        tree.fill_ns(1_000_000, 0, 64)
        tree.clear()
        tree.seal(1 << 40)
        tree.commit(1 << 40)
        more = True
        while more:
            begun = time.thread_time_ns()
            more = tree.tidy(2000)  # a host's budget per loop iteration
            steps.append(time.thread_time_ns() - begun)
        assert len(steps) > 100
        longest.append(max(steps))
    print(f"the longest of {len(steps)} steps takes {min(longest) / 1000:.0f} us of processor time")
    took_less(min(longest) / 1e9, LONGEST_STEP_NS / 1e9)


# ---- resident memory, measured in a subprocess


def resident_kib() -> int:
    fields = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines())
    return sum(int(fields[name].split()[0]) for name in ("RssAnon", "RssShmem"))


def churn(host: HostDriver, source: random.Random, first: int) -> None:
    """Run a mixed workload of strings, counters, TTLs, deletes and sets."""
    bytes_, draw = bytes(512), source.random
    for number in range(first, first + ENTRIES):
        key, kind, now_ms = b"key:%d" % int(draw() * KEYS), draw(), 1_000_000_000_000 + number
        if kind < 0.5:
            words = [b"SET", key, bytes_[: 8 + int(draw() * 400)]]
        elif kind < 0.6:
            words = [b"INCR", b"counter:%d" % (number % 100)]
        elif kind < 0.7:
            words = [b"SADD" if draw() < 0.5 else b"SREM", b"set:%d" % (number % 20), b"%d" % int(draw() * 1000)]
        elif kind < 0.9:
            words = [b"SET", key, b"short", b"PX", b"%d" % (1 + int(draw() * 5_000))]
        else:
            words = [b"DEL", key]
        host.propose(encode(words), now_ms)


def main() -> None:
    machine, source = KeyValueMachine(), random.Random(1)
    host = HostDriver(machine)
    found = []
    for round_ in range(ROUNDS):
        churn(host, source, round_ * ENTRIES)
        found.append(resident_kib())
    print(json.dumps({"resident_kib": found, "size": machine.count()}))


@pytest.mark.figures
def test_resident_memory_levels_off_under_churn() -> None:
    """Detects a leak of one item in a hundred."""
    done = subprocess.run(
        [sys.executable, __file__],
        env={**os.environ, "PYTHONPATH": f"{SRC}:{Path(__file__).parents[3]}"},
        capture_output=True,
        text=True,
        timeout=110,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)
    grown = [later - earlier for earlier, later in pairwise(found["resident_kib"])]
    print(f"{found['size']} keys, {found['resident_kib'][0]} KiB, then {grown}")
    assert min(grown) < ALLOWED_KIB


if __name__ == "__main__":
    main()
