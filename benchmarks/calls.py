"""Times each public call as users write it, beside its floor: on a leader, a follower, a worker and `connect`.

A row's floor is the least that the call must do on the same store: the tiny reads (`read()`) or durable writes
(`write()`) that it needs, plus what Python itself takes for the same data. The floors of `read()` and `write()` are a
dictionary and a synced file. The call and its floor alternate, and the table shows the medians of their rounds.
"""

import hashlib
import itertools
import json
import os
import random
import tempfile
from dataclasses import dataclass, replace
from functools import partial

import call_tables
import deployments

# name: (the call, its floor)
ROWS = {
    "get": ("store.get('key')", "plain.get('key')"),
    "get, 300 kB": ("store.get('blob')", "read(); bytes(bytearray_blob)"),
    "get, max_age": ("store.get('key', max_age=5)", "plain.get('key')"),
    "exists": ("store.exists('key')", "read()"),
    "ttl": ("store.ttl('key')", "read()"),
    "len": ("len(store)", "read()"),
    "get_many, 3": ("store.get_many(few)", "read(); list(map(plain.get, few))"),
    "get_many, 3,000": ("store.get_many(many)", "read(); list(map(plain.get, map(str.encode, many)))"),
    "items, 7": ("list(store.items('few/'))", "read(); copy(few_pairs)"),
    "items, 3,000": ("list(store.items('many/'))", "read(); copy(many_pairs)"),
    "keys, 3,000": ("list(store.keys('many/'))", "read(); [key.encode() for key in many]"),
    "snapshot, one get": ("with store.snapshot() as view: view.get('key')", "read()"),
    "json.get, a flag": ("store.json.get('flag')", "read()"),
    "json.get, 300 kB": ("store.json.get('document')", "json.loads(store.get('document'))"),
    "aio.get": ("await store.aio.get('key')", "await read_async()"),
    "aio.get_many, 3": ("await store.aio.get_many(few)", "await read_async(); list(map(plain.get, few))"),
    "aio.exists": ("await store.aio.exists('key')", "await read_async()"),
    "aio.items, 7": ("[pair async for pair in store.aio.items('few/')]", "await read_async(); copy(few_pairs)"),
    "aio.items, 3,000": ("[pair async for pair in store.aio.items('many/')]", "await read_async(); copy(many_pairs)"),
    "aio.json.get, a flag": ("await store.aio.json.get('flag')", "await read_async()"),
    "set": ("store.set('other', b'value')", "os.pwrite(file, b'value', 0); os.fdatasync(file)"),
    "set, 300 kB": ("store.set('other', blob)", "write(); os.pwrite(file, blob, 0); os.fdatasync(file)"),
    "set_many, 3,000": ("store.set_many(many_pairs)", "write(); dict(copy(many_pairs))"),
    "set_if_absent": ("store.delete('other'); store.set_if_absent('other', b'')", "write(); write()"),
    "compare_and_set": ("store.compare_and_set('key', b'value', b'value')", "write()"),
    "increment": ("store.increment('count')", "write()"),
    "expire": ("store.expire('expiring', ex=next(ttls))", "write()"),
    "pop": ("write(); store.pop('other')", "write(); write()"),
    "json.set, 300 kB": ("store.json.set('other', document)", "store.set('other', json.dumps(document).encode())"),
    "aio.set": ("await store.aio.set('other', b'value')", "write()"),
    "transaction, 1 key": ("store.run(partial(rewrite, few[:1]))", "read(); write()"),
    "transaction, 300 keys": (
        "store.run(partial(rewrite, many[:300]))",
        "store.get_many(many[:300]); store.set_many(many_pairs[:300])",
    ),
    "watch, one change": ("store.increment('watched'); next(watch)", "write()"),
    "lock": ("with store.lock('door'): pass", "write(); write()"),
    "semaphore": ("with store.semaphore('pool', 5): pass", "write(); write()"),
    "elected": ("with store.elected('role'): pass", "write(); write()"),
    "aio.lock": ("async with store.aio.lock('door'): pass", "write(); write()"),
    "limit": ("store.limit('client', 10**9, per=60)", "write()"),
    "limit, exact=False": ("store.limit('loose', 10**9, per=60, exact=False)", "store.get('key', max_age=5)"),
    "a setting": ("flags.beta", "plain_flags.beta"),
    "set, keep_ttl": ("store.set('expiring', b'value', keep_ttl=True)", "write()"),
    "transaction, require": (
        "store.run(partial(rewrite_under, held, few[:1]))",
        "store.run(partial(rewrite, few[:1]))",
    ),
    "ephemeral": ("with store.ephemeral('worker', b'10.0.0.7:8000'): pass", "write(); write()"),
    "records.get": ("users.get('0')", "User(**store.json.get('users/0'))"),
    "records.items, 100": ("list(users.items())", "[User(**value) for _, value in store.json.items('users/')]"),
    "records.set": ("users.set('0', user)", "store.json.set('users/0', vars(user))"),
    "records.update": ("users.update('0', count_visit)", "read(); write()"),
    "records.get_many, 100": (
        "users.get_many(ids)",
        "[User(**value) for value in store.json.get_many([f'users/{id}' for id in ids])]",
    ),
    "records.get, 300 kB": ("ledgers.get('0')", "[Entry(**entry) for entry in store.json.get('ledgers/0')['entries']]"),
    "records.set, 300 kB": (
        "ledgers.set('0', ledger)",
        "store.json.set('ledgers/0', {'entries': list(map(vars, ledger.entries))})",
    ),
    "records.update, 300 kB": (
        "ledgers.update('0', replace)",
        "store.json.set('ledgers/0', {'entries': [vars(Entry(**one)) for one in store.json['ledgers/0']['entries']]})",
    ),
    "aio.records.get": ("await aio_users.get('0')", "User(**await store.aio.json.get('users/0'))"),
    "cached, a hit": ("square(7)", "read()"),
    "cached, a hit, awaited": ("await square_async(7)", "await read_async()"),
    "cached, a hit of 300 kB": ("report()", "json.loads(store.get('document'))"),
    "cached, 3,000 in an argument": ("total(many)", "read(); hashlib.sha256(json.dumps(many).encode())"),
    "cached, a miss": ("square(next(ttls))", "read(); write()"),
    "snapshot, items, 3,000": (
        "with store.snapshot() as view: list(view.items('many/'))",
        "read(); copy(many_pairs)",
    ),
    "transaction, items, 3,000": ("store.run(lambda view: list(view.items('many/')))", "read(); copy(many_pairs)"),
    "transaction, get_many, 300": (
        "store.run(partial(rewrite_together, many[:300]))",
        "store.get_many(many[:300]); store.set_many(many_pairs[:300])",
    ),
    "transaction, with a turn": ("store.run(partial(conflict_once, store, []))", "read(); write(); read(); write()"),
    "semaphore, 300 holders": ("with store.semaphore('crowd', 400): pass", "write(); write()"),
    "ticket, detach and release": ("claim.release(claim.acquire().detach())", "write(); write()"),
    "ticket, renew": ("job.renew(ticket)", "write()"),
    "ticket, require": (
        "store.run(partial(rewrite_under, job, few[:1], ticket=(ticket,)))",
        "store.run(partial(rewrite, few[:1]))",
    ),
    "watch.place": ("watch.place", "store.get('key', max_age=5)"),
    "watch, open and close": ("store.watch('few/', after=watch.place).close()", "read()"),
}


@dataclass(frozen=True)
class Flags:
    beta: bool = False


@dataclass(frozen=True)
class User:
    name: str
    visits: int
    tags: list[str]


@dataclass(frozen=True)
class Entry:
    id: int
    name: str
    tags: list[str]
    score: float


@dataclass(frozen=True)
class Ledger:
    entries: list[Entry]


def rewrite(keys, transaction) -> None:
    for key in keys:
        transaction[key] = transaction[key]


def rewrite_together(keys, transaction) -> None:
    for key, value in zip(keys, transaction.get_many(keys), strict=True):
        transaction[key] = value


def conflict_once(store, attempts: list, transaction) -> None:
    transaction.increment("contended")
    if not attempts:
        attempts.append(store.increment("contended"))


def rewrite_under(lock, keys, transaction, ticket=()) -> None:
    transaction.require(lock, *ticket)
    rewrite(keys, transaction)


def count_visit(user: User) -> User:
    return replace(user, visits=user.visits + 1)


def make_document() -> list[dict]:
    return [{"id": number, "name": f"user {number}", "tags": ["a", "b"], "score": number / 7} for number in range(4000)]


def prepare(store, file: int) -> dict:
    """Fill the store, and return the names that the rows use."""
    luck = random.Random(1)
    few, many = ([f"{name}/{luck.getrandbits(40):x}" for _ in range(n)] for name, n in (("few", 7), ("many", 3000)))
    few_pairs, many_pairs = ([(key, luck.randbytes(luck.randrange(200))) for key in keys] for keys in (few, many))
    blob = luck.randbytes(300_000)
    document = make_document()
    store.set_many([*few_pairs, *many_pairs, ("key", b"value"), ("expiring", b""), ("blob", blob)])
    store.json.set_many({"flag": True, "document": document})
    user = User("Ann", 7, ["new", "beta"])
    store.json.set_many({f"users/{number}": vars(user) for number in range(100)})

    @store.cached(ttl=600)
    def square(number):
        return number * number

    @store.cached(ttl=600)
    async def square_async(number):
        return number * number

    @store.cached(ttl=600)
    def report():
        return make_document()

    @store.cached(ttl=600)
    def total(keys):
        return len(keys)

    ledgers, ledger = store.records("ledgers/", Ledger), Ledger([Entry(**entry) for entry in document])
    ledgers["0"] = ledger
    for _ in range(300):
        store.semaphore("crowd", 400, ttl=3600).acquire().detach()
    job = store.lock("job", ttl=3600)

    async def read_async():
        return store.get("key")

    return {
        "store": store, "file": file, "os": os, "json": json, "partial": partial, "rewrite": rewrite, "square": square,
        "few": few[:3], "many": many, "few_pairs": few_pairs, "many_pairs": many_pairs, "document": document,
        "blob": blob, "bytearray_blob": bytearray(blob), "plain": {key.encode(): value for key, value in many_pairs},
        "read": partial(store.get, "key"), "write": partial(store.set, "other", b"value"), "read_async": read_async,
        "copy": lambda pairs: [(key.encode(), value + b".") for key, value in pairs],
        "flags": store.settings("flags/", Flags), "plain_flags": Flags(), "watch": store.watch("watched"),
        "users": store.records("users/", User), "User": User, "user": user, "count_visit": count_visit,
        "held": store.lock("ledger", ttl=3600).acquire(), "rewrite_under": rewrite_under,
        "ids": [str(number) for number in range(100)], "aio_users": store.aio.records("users/", User),
        "ledgers": ledgers, "ledger": ledger, "Entry": Entry, "replace": replace, "hashlib": hashlib,
        "square_async": square_async, "report": report, "total": total,
        "rewrite_together": rewrite_together, "conflict_once": conflict_once,
        "claim": store.lock("claim", ttl=60), "job": job, "ticket": job.acquire().detach(),
        "ttls": itertools.count(600),  # repeating a TTL within a millisecond would change nothing, and write nothing
    }  # fmt: skip


if __name__ == "__main__":
    with tempfile.TemporaryFile() as synced:
        call_tables.main(__doc__, ROWS, partial(prepare, file=synced.fileno()), deployments.KINDS)
