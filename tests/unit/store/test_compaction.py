"""A store over its limit releases free pages and moves live values, without affecting readers or rollbacks."""

import random

import pytest
from tests.harness.memory_files import memory_files

from tenure._store.store_driver import StoreDriver

MIB = 1 << 20
HASH, SORTED_SET = 5, 4
LATE_MS = 1 << 50


class Group:
    """A leader and a follower that compact, and a follower without a limit that never does."""

    def __init__(self) -> None:
        before = memory_files()
        self.leader, self.follower = StoreDriver(limit=1), StoreDriver(limit=1)
        self.files = [path for inode, path in memory_files().items() if inode not in before]
        self.control, self.index, self.logged = StoreDriver(), 0, []
        self.stores = (self.leader, self.follower, self.control)
        self.leader.lead(1, 0)
        self.leader.begin_atomic_write()

    def log(self) -> None:
        self.leader.string(0, b"last", b"%d" % self.index)
        self.logged.append(self.leader.entry())
        self.leader.logged(self.index + len(self.logged))
        self.leader.begin_atomic_write()

    def commit(self) -> None:
        self.log()
        for entry in self.logged:
            self.index += 1
            assert not any(store.apply(self.index, 1, entry) for store in self.stores)
        self.logged.clear()
        for store in self.stores:
            while store.tidy():
                pass

    def lose_uncommitted(self) -> None:
        self.logged.clear()
        self.leader.follow()
        self.leader.lead(1, self.index)
        self.leader.begin_atomic_write()

    def put(self, kind: str, n: int, size: int) -> None:
        name = b"%08d" % n
        value = name * (size // 8)
        if kind == "strings":
            self.leader.string(1, name, value, n % 3 and LATE_MS - n)
        elif kind == "fields":
            self.leader.element(1, b"hash%d" % (n % 3), HASH, name, value)
        else:
            self.leader.element(1, b"scores", SORTED_SET, name[::-1] + value)

    def remove(self, kind: str, n: int, size: int) -> None:
        name = b"%08d" % n
        if kind == "strings":
            self.leader.drop(1, name)
        elif kind == "fields":
            self.leader.lose(1, b"hash%d" % (n % 3), name)
        else:
            self.leader.lose(1, b"scores", name * (size // 8))

    def leave_survivors(self, kind: str, size: int, every: int = 4) -> None:
        numbers = range(8 * MIB // size)
        for n in numbers:
            self.put(kind, n, size)
        self.commit()
        for n in numbers:
            if n % every:
                self.remove(kind, n, size)
        self.commit()

    def waste(self) -> int:
        """Return the memory allocated by the kernel but not in use."""
        return max(file.stat().st_blocks * 512 for file in self.files) - self.control.bytes_in_use

    def check_equal(self) -> None:
        """Compare dumps, which include key versions."""
        assert len({b"".join(store.dump()) for store in self.stores}) == 1
        assert self.leader.ends(1) == self.follower.ends(1) == self.control.ends(1)


@pytest.mark.parametrize("size", [9000, 135_000, 300_000])
def test_free_pages_are_released_and_reused_without_moving_values(size):
    group = Group()
    group.leave_survivors("strings", size, every=8)
    assert group.waste() < MIB
    for n in range(8 * MIB // size):
        group.put("strings", n, size)
    group.commit()
    group.check_equal()
    assert group.leader.moved_bytes == 0


@pytest.mark.system(keep=1)
@pytest.mark.parametrize(("kind", "size"), [("strings", 200), ("strings", 1104), ("fields", 400), ("members", 200)])
def test_small_values_are_compacted_incrementally_and_keep_their_versions(kind, size):
    group = Group()
    group.leave_survivors(kind, size)
    assert group.waste() > 4 * MIB
    for _ in range(2000):
        before = group.leader.moved_bytes
        group.commit()
        assert group.leader.moved_bytes - before < 50_000
    assert group.waste() < MIB
    assert group.follower.bytes_in_use == group.control.bytes_in_use
    assert group.control.moved_bytes == 0
    group.check_equal()


def test_open_snapshot_pauses_compaction_and_stays_intact():
    group = Group()
    group.leave_survivors("strings", 400)
    snapshot, expected = group.leader.dump(), b"".join(group.control.dump())
    for _ in range(500):
        group.commit()
    assert 0 < group.leader.bytes_in_use - group.control.bytes_in_use < 1.1 * MIB
    assert b"".join(snapshot) == expected
    del snapshot
    for _ in range(500):
        group.commit()
    assert group.waste() < MIB


def test_compaction_preserves_shared_values_and_terminates():
    group = Group()
    group.leave_survivors("strings", 1104)
    for n in range(0, 8 * MIB // 1104, 4):
        group.leader.copy(1, b"%08d" % n, 2, b"%08d" % n)
    moved = []
    for _ in range(400):
        group.commit()
        moved.append(group.follower.moved_bytes)
    assert 0 < moved[200] == moved[-1]
    assert group.follower.bytes_in_use == group.control.bytes_in_use


@pytest.mark.long(keep=2)
@pytest.mark.system(keep=1)
@pytest.mark.parametrize("seed", range(8))
def test_compaction_under_random_operations_loses_no_data_or_memory(seed):
    group, rng, snapshots = Group(), random.Random(seed), []
    group.commit()
    for kind in rng.sample(["strings", "fields", "members"], 3):
        size = rng.choice([304, 704, 1104])
        group.leave_survivors(kind, size)
        for _ in range(150):
            for _ in range(rng.randrange(4)):
                rng.choice([group.put, group.remove])(kind, rng.randrange(8000), size)
            group.leader.begin_atomic_write(undoable=True)
            group.put(kind, rng.randrange(8000), size)
            if rng.random() < 0.3:
                group.leader.undo()
            rng.choice([group.log, group.log, group.commit, group.commit, group.lose_uncommitted])()
            if rng.random() < 0.03:
                snapshots.append([store.dump() for store in group.stores])
            if snapshots and rng.random() < 0.1:
                assert len({b"".join(one) for one in snapshots.pop(rng.randrange(len(snapshots)))}) == 1
        group.stores = (group.leader, group.control)
        group.commit()
        group.follower.load(chunk for chunk in group.leader.dump() if group.follower.tidy() in (True, False))
        group.stores += (group.follower,)
        group.check_equal()
    assert min(group.leader.moved_bytes, group.follower.moved_bytes) > MIB
    snapshots.clear()
    group.leader.flush(1)
    group.commit()
    assert group.leader.bytes_in_use == group.follower.bytes_in_use == group.control.bytes_in_use
    assert group.leader.resident_bytes < 2 * MIB
