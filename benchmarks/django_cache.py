"""`cache.get` of Django: `TenureCache` beside Django's `RedisCache` with a local redis-server.

The candidates alternate in each round, and the medians are compared. Each is called through a proxy like Django's
`cache`, with a small pickled value. The goal is a tenth of `RedisCache`'s time wherever `get` reads from memory.
"""

from __future__ import annotations

import contextlib
import subprocess
import sys
import tempfile
import time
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
        "a worker of the leader's machine": stack.enter_context(tenure.open(folder / "shared", shared=True)),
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


def main() -> None:
    rounds, count = (3, 10) if options.is_quick(__doc__) else (41, 100)
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        opened.update(open_stores(stack, folder))
        theirs = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": start_redis(stack, folder)}
        ours = {name: {"BACKEND": "tenure.django.cache.TenureCache", "LOCATION": name} for name in opened}
        ours["a follower with max_age"]["OPTIONS"] = {"max_age": 0.5}
        settings.configure(CACHES={"RedisCache": theirs, **ours})
        found = interleaved({alias: timer(alias, count) for alias in settings.CACHES}, rounds)
    for name, took_us in found.items():
        print(f"{name:36} {took_us:8.1f} us {took_us / found['RedisCache']:7.3f}")


if __name__ == "__main__":
    main()
