"""A second thread takes the page faults of a large load. It costs no memory, and it ends with the load."""

import contextlib
import os
import random
from pathlib import Path

import pytest
from tests.harness.waiting import wait_until

from tenure._store.store_driver import StoreDriver

MIB = 1 << 20


def suppliers() -> int:
    names = []
    for path in Path("/proc/self/task").glob("*/comm"):
        with contextlib.suppress(OSError):  # the thread has ended
            names.append(path.read_text())
    return names.count("tenure-prefault\n")


def memory_files() -> dict[int, int]:
    """Return the bytes of memory that each store of this process really takes, by inode."""
    found = {}
    for path in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(OSError):
            if "tenure-store" in os.fspath(path.readlink()):
                found[path.stat().st_ino] = path.stat().st_blocks * 512
    return found


@pytest.fixture(scope="module")
def source():
    """About 40 MiB, in size classes that fill many slabs, just over one, or a small part of one."""
    store, chance = StoreDriver(), random.Random(1)
    store.lead(1, 0)
    store.begin_atomic_write()
    sizes = [*[1000] * 20_000, *[size for size in range(3000, 30_000, 3000) for _ in range(MIB // size + 9)]]
    sizes += [*range(900), *[340_000] * 12, *[700_000] * 4]
    chance.shuffle(sizes)
    for number, size in enumerate(sizes):
        store.string(0, b"%06d" % number, chance.randbytes(size))
    entry = store.entry()
    store.logged(1)
    store.apply(1, 1, entry)
    return store


def test_large_load_has_a_supplier_and_keeps_only_the_memory_that_it_uses(source):
    before, target, counts = memory_files(), StoreDriver(), []
    target.load(counts.append(suppliers()) or chunk for chunk in source.dump())
    assert (counts[0], max(counts), target.digest) == (0, 1, source.digest)
    wait_until(lambda: suppliers() == 0)
    (taken,) = (size for inode, size in memory_files().items() if inode not in before)
    assert taken < target.resident_bytes + MIB < target.bytes_in_use + 2 * MIB


def test_load_that_fails_ends_its_supplier_and_returns_the_memory(source):
    before, target = memory_files(), StoreDriver()
    with pytest.raises(ValueError, match="incomplete"):
        target.load(list(source.dump())[:-5])
    wait_until(lambda: suppliers() == 0)
    (taken,) = (size for inode, size in memory_files().items() if inode not in before)
    assert taken < 2 * MIB
