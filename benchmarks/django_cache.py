"""Compares Django's `cache.get` on `TenureCache`, `LocMemCache`, and `RedisCache` with a local redis-server.

Rounds are interleaved and medians are compared. Each backend is called through a proxy like Django's `cache`, with a
small pickled value. When `get` reads from local memory, the target latency ratios are 0.1 against `RedisCache` and
0.8 against `LocMemCache`. The first table covers other cache methods, with and without the proxy.
"""

import asyncio
import contextlib
import subprocess
import sys
import tempfile
import time
import timeit
from pathlib import Path

import options
import redis
from django.conf import settings
from django.core.cache import caches
from django.utils.connection import ConnectionProxy
from fence import interleaved

import tenure
from tenure.django._stores import opened
from tenure.engine._network.ports import free_ports
from tenure.testing import Cluster

VALUE = {"id": 42, "name": "green tea", "tags": ["hot", "loose"]}
WORKER = "a worker of the leader's machine"
KEYS = [f"product:{number}" for number in range(40, 50)]
CALLS = {
    "get": "cache.get('product:42')",
    "get that misses": "cache.get('product:0')",
    "get_many of 10": "cache.get_many(keys)",
    "has_key": "cache.has_key('product:42')",
}
HOLDER = "import sys, tenure; store = tenure.open(sys.argv[1], shared=True); print(flush=True); sys.stdin.read()"


def start_redis(stack: contextlib.ExitStack, folder: Path) -> str:
    (port,) = free_ports(1)
    command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", ""]
    stack.callback(stack.enter_context(subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL)).terminate)
    for _ in range(500):
        with contextlib.suppress(redis.ConnectionError), redis.Redis("127.0.0.1", port) as client:
            client.ping()
            break
        time.sleep(0.02)
    return f"redis://127.0.0.1:{port}/1"


def open_stores(stack: contextlib.ExitStack, folder: Path) -> dict[str, tenure.Store]:
    command = [sys.executable, "-c", HOLDER, folder / "shared"]
    stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)).stdout.readline()
    usual = stack.enter_context(Cluster(3, redis=True))
    granting = stack.enter_context(Cluster(3, config=tenure.Config(reads="everywhere")))
    return {
        WORKER: stack.enter_context(tenure.open(folder / "shared", shared=True)),
        'a follower with reads="everywhere"': granting.followers[0],
        "a follower with max_age": usual.followers[0],
        "a follower otherwise": usual.followers[0],
        "a URL of members": stack.enter_context(tenure.open(f"tenure://{usual.leader.engine.redis_address}")),
    }


def timer(alias: str, count: int):
    cache = ConnectionProxy(caches, alias)
    cache.set("product:42", VALUE, 3600)

    def get_us() -> float:
        began = time.perf_counter()
        for _ in range(count):
            found = cache.get("product:42")
        took_s = time.perf_counter() - began
        assert found == VALUE
        return took_s / count * 1e6

    return get_us


def call_timer(cache, statement: str, count: int):
    timer = timeit.Timer(statement, globals={"cache": cache, "keys": KEYS})
    return lambda: timer.timeit(count) / count * 1e6


def aget_timer(cache, count: int):
    async def aget_us() -> float:
        await cache.aget("product:42")
        began = time.perf_counter()
        for _ in range(count):
            await cache.aget("product:42")
        return (time.perf_counter() - began) / count * 1e6

    return lambda: asyncio.run(aget_us())


def compare_calls(rounds: int, count: int) -> None:
    aliases = (WORKER, "LocMemCache")
    for alias in aliases:
        caches[alias].set_many(dict.fromkeys(KEYS, VALUE), 3600)
    print(f"{'':44}    worker  LocMemCache")
    for way, reach in {"proxy": lambda alias: ConnectionProxy(caches, alias), "backend": caches.__getitem__}.items():
        rows = {name: {one: call_timer(reach(one), call, count) for one in aliases} for name, call in CALLS.items()}
        rows["aget"] = {one: aget_timer(reach(one), count) for one in aliases}
        for name, timers in rows.items():
            ours, theirs = interleaved(timers, rounds).values()
            print(f"{f'{name}, through the {way}':42} {ours:8.2f} us {theirs:8.2f} us {ours / theirs:7.2f}")


def main() -> None:
    rounds, count = (3, 10) if options.is_quick(__doc__) else (41, 100)
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        opened.update(open_stores(stack, folder))
        theirs = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": start_redis(stack, folder)}
        ours = {name: {"BACKEND": "tenure.django.cache.TenureCache", "LOCATION": name} for name in opened}
        ours["a follower with max_age"]["OPTIONS"] = {"max_age": 0.5}
        ours["a worker with fail_open"] = {**ours[WORKER], "OPTIONS": {"fail_open": True}}
        local = {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"}
        settings.configure(CACHES={"RedisCache": theirs, "LocMemCache": local, **ours})
        compare_calls(rounds, count)
        found = interleaved({alias: timer(alias, count) for alias in settings.CACHES}, rounds)
    print(f"\n{'get, through the proxy':48} RedisCache LocMemCache")
    for name, took_us in found.items():
        print(
            f"{name:36} {took_us:8.1f} us {took_us / found['RedisCache']:10.3f} {took_us / found['LocMemCache']:11.2f}"
        )


if __name__ == "__main__":
    main()
