"""Draws keys of every type, and builds a store from them by effects or from a dump."""

import itertools
from typing import NamedTuple

from tenure._store.store_driver import StoreDriver

STRING, LIST, SET, SORTED_SET, HASH, STREAM = range(1, 7)
SCORE_BYTES = 8
DIGEST_BYTES = 8


class Record(NamedTuple):
    """A key of a dump. A collection's `value` is its list of (element, value)."""

    database: int
    key: bytes
    type: int
    end_ms: int
    value: bytes | list[tuple[bytes, bytes]]


def names(rng, count):
    """Return distinct keys with shared prefixes. Some keys are prefixes of others."""
    prefixes = [b"", b"user:", b"user:" + b"x" * rng.randrange(40), b"\xff"]
    found = set()
    while len(found) < count:
        found.add(rng.choice(prefixes) + bytes(rng.choices(b"\0ab\xff", k=rng.randrange(8))))
    return sorted(found)


def draw_value(rng, longest):
    return rng.randbytes(rng.choice([0, 1, longest]))


def draw_score(rng):
    return rng.randrange(20).to_bytes(SCORE_BYTES, "big")


def draw_record(rng, database, key, type, count):
    end_ms = rng.choice([0, 0, 1 << 50, (1 << 50) + rng.randrange(1000)])
    longest = rng.choice([2, 2, 2, 30, 300, 1500])
    if type == STRING:
        return Record(database, key, type, end_ms, draw_value(rng, longest))
    elements = [(draw_score(rng) if type == SORTED_SET else b"") + name for name in names(rng, count)]
    return Record(database, key, type, end_ms, sorted((element, draw_value(rng, longest)) for element in elements))


def commit(store, index):
    entry = store.entry()
    store.logged(index)
    assert store.apply(index, 1, entry) == 0


def built_by_effects(records):
    store = StoreDriver()
    store.lead(1, 0)
    store.begin_atomic_write()
    for database, key, type, end_ms, value in records:
        if type == STRING:
            store.string(database, key, value)
        elif value:
            for pair in value:
                store.element(database, key, type, *pair)
        else:
            store.element(database, key, type, b"-")
            store.lose(database, key, b"-")
        store.end(database, key, end_ms)
    commit(store, 1)
    return store


def varint(number):
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def sized(data):
    return varint(len(data)) + data


def dump_of(records, digest):
    """The dump of a state with version 1, index 1 and time 0."""
    parts = [b"tenureDB", *map(varint, (1, 1, 1, 0))]
    for database, key, type, end_ms, value in records:
        parts += [*map(varint, (database + 1, type, 1, end_ms)), sized(key)]
        parts += [sized(value)] if type == STRING else [varint(len(value)), *map(sized, itertools.chain(*value))]
    return b"".join([*parts, varint(0), digest.to_bytes(DIGEST_BYTES, "little")])


def bytes_once_emptied(store):
    store.lead(1, 1)
    store.begin_atomic_write()
    for database in (0, 1, 2, 16):
        store.flush(database)
    commit(store, 2)
    while store.tidy():
        pass
    return store.bytes_in_use
