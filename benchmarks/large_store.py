"""Compares random reads over a million keys in a tenure leader, py-lmdb and a `dict`.

py-lmdb is fastest with one long-lived transaction, but needs one transaction per read to see new writes as `get` does.
Keys are bytes with precomputed hashes. Rounds are interleaved and use different keys, and medians are compared.
A `dict` returns a reference to the value, while the others copy it.
"""

import contextlib
import itertools
import random
import tempfile
import time

import lmdb
import options
from fence import interleaved

import tenure

VALUE_BYTES = 64
BATCH = 5_000


def timer(read_all, size: int, count: int, chance: random.Random):
    def get_ns() -> float:
        keys = [b"key:%d" % chance.randrange(size) for _ in range(count)]  # fresh objects, as in a real request
        set(keys)  # precompute the hashes
        began = time.perf_counter()
        read_all(keys)
        return (time.perf_counter() - began) / count * 1e9

    return get_ns


def each_with(get):
    def read_all(keys: list[bytes]) -> None:
        for key in keys:
            get(key)

    return read_all


def each_in_a_transaction(begin):
    def read_all(keys: list[bytes]) -> None:
        for key in keys:
            with begin() as transaction:
                transaction.get(key)

    return read_all


def main() -> None:
    size, rounds, count = (1_000, 3, 100) if options.is_quick(__doc__) else (1_000_000, 41, 10_000)
    chance = random.Random(1)
    pairs = {b"key:%d" % number: chance.randbytes(VALUE_BYTES) for number in range(size)}
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        store = stack.enter_context(tenure.open(f"{folder}/tenure"))
        items = iter(pairs.items())
        while batch := dict(itertools.islice(items, BATCH)):
            store.set_many(batch)
        database = stack.enter_context(lmdb.open(f"{folder}/lmdb", map_size=1 << 30, sync=False))
        with database.begin(write=True) as transaction:
            transaction.cursor().putmulti(sorted(pairs.items()), append=True)  # appending packs the pages fully
        transaction = stack.enter_context(database.begin())
        assert store.get(b"key:7") == transaction.get(b"key:7") == pairs[b"key:7"]
        readers = {
            "tenure": each_with(store.get),
            "py-lmdb, a transaction for each read": each_in_a_transaction(database.begin),
            "py-lmdb, one open transaction": each_with(transaction.get),
            "dict": each_with(pairs.get),
        }
        found = interleaved({name: timer(read, size, count, chance) for name, read in readers.items()}, rounds)
    print(f"{'':48} tenure / it")
    for name, took_ns in found.items():
        print(f"{name:38} {took_ns:6.0f} ns {found['tenure'] / took_ns:11.2f}")


if __name__ == "__main__":
    main()
