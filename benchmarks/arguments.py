"""Times calls with the arguments that programs really pass, each beside the plainest form of the same call.

The arguments are subclasses of `str` and `bytes`, enums, `timedelta`, sets, generators, pydantic models, and long or
non-ASCII keys. The two forms alternate. The table shows the processor time of the calling process, and the median of
its ratio to the plain form. The goal is a ratio of at most 2. Needs pydantic.
"""

import enum
import itertools
import random
import time
from collections import OrderedDict
from dataclasses import dataclass
from datetime import timedelta
from functools import partial

import call_tables
import deployments
import pydantic

KEY, BYTES = "store.get('key')", "store.get(b'key')"
SET = "store.set('other', b'value')"
FIVE, MANY = "store.get_many(five)", "store.get_many(many)"
LIMIT = "store.limit('loose', 10**9, per=60, exact=False)"

# name: (the call, its plainest form)
ROWS = {
    "get, str": (KEY, BYTES),
    "get, a subclass of str": ("store.get(text)", KEY),
    "get, a subclass of bytes": ("store.get(raw)", BYTES),
    "get, StrEnum": ("store.get(Name.KEY)", KEY),
    "get, 1,000 characters": ("store.get(long)", KEY),
    "get, not ASCII": ("store.get(f'{accented}.')", "store.get(f'{unaccented}.')"),
    "get, timeout=timedelta": ("store.get('key', timeout=minute)", "store.get('key', timeout=60)"),
    "get, timeout=IntEnum": ("store.get('key', timeout=Seconds.MINUTE)", "store.get('key', timeout=60)"),
    "get, max_age=timedelta": ("store.get('key', max_age=minute)", "store.get('key', max_age=60)"),
    "store[StrEnum]": ("store[Name.KEY]", KEY),
    "StrEnum in store": ("Name.KEY in store", "'key' in store"),
    "ttl, StrEnum and timedelta": ("store.ttl(Name.KEY, timeout=minute)", "store.ttl('key')"),
    "json.get, StrEnum": ("store.json.get(Name.FLAG)", "store.json.get('flag')"),
    "json[key]": ("store.json['flag']", "store.json.get('flag')"),
    "json.get_many, max_age": ("store.json.get_many(flags, max_age=minute)", "store.json.get_many(flags)"),
    "get_many, a set": ("store.get_many(five_set)", FIVE),
    "get_many, a generator": ("store.get_many(key for key in five)", "store.get_many([key for key in five])"),
    "get_many, StrEnum": ("store.get_many(names)", "store.get_many(name_values)"),
    "get_many, max_age": ("store.get_many(five, max_age=minute)", FIVE),
    "get_many, 2,000 in a set": ("store.get_many(many_set)", MANY),
    "get_many, 2,000, max_age": ("store.get_many(many, max_age=minute)", MANY),
    "items, StrEnum": ("list(store.items(Name.KEY))", "list(store.items(b'key'))"),
    "items, timedelta": ("list(store.items('key', timeout=minute))", "list(store.items('key'))"),
    "items, max_age": ("list(store.items('key', max_age=minute))", "list(store.items('key'))"),
    "snapshot, StrEnum": (
        "with store.snapshot(timeout=minute) as view: view.get(Name.KEY)",
        "with store.snapshot() as view: view.get('key')",
    ),
    "aio.get, StrEnum": ("await store.aio.get(Name.KEY, timeout=minute)", "await store.aio.get('key')"),
    "aio.get_many, a set": ("await store.aio.get_many(five_set)", "await store.aio.get_many(five)"),
    "aio.json.get": ("await store.aio.json.get(Name.FLAG)", "await store.aio.json.get('flag')"),
    "set, StrEnum": ("store.set(Name.OTHER, b'value')", SET),
    "set, subclasses of bytes": ("store.set(raw, raw)", SET),
    "set, timedelta": ("store.set('other', b'value', ex=minute, timeout=minute)", SET),
    "set, 1,000 characters": ("store.set(long, b'value')", SET),
    "set, 200 kB in a bytearray": ("store.set('other', buffer)", "store.set('other', blob)"),
    "set_many, a generator": ("store.set_many(pair for pair in pairs.items())", "store.set_many(pairs)"),
    "increment, enums": ("store.increment(Name.COUNT, Seconds.MINUTE, ex=minute)", "store.increment('count')"),
    "json.set, digits in keys": ("store.json.set('other', by_number)", "store.json.set('other', by_name)"),
    "json.set, not ASCII": ("store.json.set('other', by_accented)", "store.json.set('other', by_name)"),
    "json.set, OrderedDict": ("store.json.set('other', ordered)", "store.json.set('other', by_name)"),
    "aio.set, StrEnum and timedelta": (
        "await store.aio.set(Name.OTHER, b'value', timeout=minute)",
        "await store.aio.set(b'other', b'value')",
    ),
    "run, StrEnum and timedelta": (
        "store.run(partial(rewrite, Name.KEY), timeout=minute)",
        "store.run(partial(rewrite, b'key'))",
    ),
    "lock, StrEnum and timedelta": ("with store.lock(Name.KEY, ttl=minute): pass", "with store.lock('key'): pass"),
    "limit, timedelta": ("store.limit('loose', 10**9, per=minute, exact=False)", LIMIT),
    "limit, StrEnum": ("store.limit(Name.KEY, 10**9, per=60, exact=False)", LIMIT),
    "limit, not ASCII": ("store.limit(accented, 10**9, per=60, exact=False)", LIMIT),
    "records.get, StrEnum": ("users.get(Name.KEY)", "users.get('key')"),
    "records.get, pydantic": ("models.get('key')", "users.get('key')"),
    "records.get, pydantic, 300 lines": ("models.get('large')", "users.get('large')"),
    "records.set, pydantic, 300 lines": ("models.set('large', large_model)", "users.set('large', large_user)"),
    "a setting, pydantic": ("model_settings.beta", "settings.beta"),
    "cached, a keyword": ("echo(argument='key')", "echo('key')"),
    "cached, StrEnum": ("echo(Name.KEY)", "echo('key')"),
    "cached, timedelta": ("echo(minute)", "echo('key')"),
    "cached, a tuple": ("echo((1, 2, 3))", "echo('key')"),
    "cached, 1,000 characters": ("echo(long)", "echo('key')"),
    "watch, one change": (
        "store.increment('{tag}all'); next(watch)",
        "store.increment('{tag}one'); next(group_watch)",
    ),
    "watch, open and close": ("store.watch('{tag}').close()", "group.watch('{tag}').close()"),
}


class Text(str):
    __slots__ = ()


class Raw(bytes):
    pass


class Name(enum.StrEnum):
    KEY, FLAG, OTHER, COUNT = "key", "flag", "other", "count"


class Seconds(enum.IntEnum):
    MINUTE = 60


@dataclass(frozen=True)
class Line:
    sku: str
    count: int


@dataclass(frozen=True)
class User:
    name: str
    lines: list[Line]


class LineModel(pydantic.BaseModel):
    sku: str
    count: int


class UserModel(pydantic.BaseModel):
    name: str
    lines: list[LineModel]


@dataclass(frozen=True)
class Settings:
    beta: bool = False


class SettingsModel(pydantic.BaseModel):
    beta: bool = False


def rewrite(key, transaction) -> None:
    transaction[key] = transaction[key]


def prepare(store) -> dict:
    """Fill the store, and return the names that the rows use."""
    luck = random.Random(2)
    many = [f"session:{luck.getrandbits(64):x}" for _ in range(2000)]
    pairs, blob = {key: luck.randbytes(luck.randrange(200)) for key in many}, luck.randbytes(200_000)
    long, accented, unaccented = "k" * 1000, "ключ/größe", "klyuch/groesse"
    store.set_many(pairs | dict.fromkeys(["key", long, f"{accented}.", f"{unaccented}."], b"value"))
    store.json.set_many({"flag": True, "flag2": 7})
    users, models = store.records("users/", User), store.records("users/", UserModel)
    users["key"], users["large"] = (User("Ann", [Line(f"sku-{n}", n) for n in range(size)]) for size in (2, 300))
    group = store.of("{tag}")

    @store.cached(ttl=600)
    def echo(argument):
        return 1

    def document(key: str) -> dict:
        return {key.format(number): {"price": number / 3, "tags": ["a", "b"]} for number in range(500)}

    return {
        "store": store, "group": group, "partial": partial, "rewrite": rewrite, "echo": echo, "Name": Name,
        "Seconds": Seconds, "minute": timedelta(minutes=1), "text": Text("key"), "raw": Raw(b"key"), "long": long,
        "accented": accented, "unaccented": unaccented, "blob": blob, "buffer": bytearray(blob),
        "five": many[:5], "five_set": set(many[:5]), "many": many, "many_set": set(many), "flags": ["flag", "flag2"],
        "names": list(Name), "name_values": list(map(str, Name)), "pairs": dict(itertools.islice(pairs.items(), 300)),
        "by_name": document("sku-{}x"), "by_number": document("sku-x{}"), "by_accented": document("skü-{}x"),
        "ordered": OrderedDict(document("sku-{}x")),
        "users": users, "models": models, "large_user": users["large"], "large_model": models["large"],
        "settings": store.settings("flags/", Settings), "model_settings": store.settings("flags/", SettingsModel),
        "watch": store.watch("{tag}all"), "group_watch": group.watch("{tag}one"),
    }  # fmt: skip


if __name__ == "__main__":
    call_tables.main(__doc__, ROWS, prepare, deployments.KINDS + deployments.GROUP_KINDS, time.process_time)
