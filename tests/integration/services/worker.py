"""A worker of `test_rolling_restart.py`. It serves made-up requests until its input ends, and prints events as JSON."""

import json
import os
import select
import sys
import time
from dataclasses import dataclass
from datetime import timedelta

import tenure


@dataclass(frozen=True)
class App:
    limit: int = 0
    revision: int = 0

    def __post_init__(self):
        report("settings", revision=self.revision)  # here, since the request loop may be waiting for a write


def report(kind, **facts):
    os.write(1, json.dumps({"kind": kind, "pid": os.getpid(), "at": time.monotonic(), **facts}).encode() + b"\n")


def add_order(tx):
    tx.json["orders"] = tx.json.get("orders", 0) + 1


def serve(store):
    app = store.settings("app/", App, timeout=30)

    @store.every(timedelta(seconds=0.25), name="tick", ttl=20)
    def tick(run):
        report("run", due=run.due.timestamp(), token=run.token)
        time.sleep(0.1)  # so that restarts meet runs

    second = None
    report("ready")
    while not select.select([sys.stdin], [], [], 0.005)[0]:
        before, second = second, int(time.monotonic())
        if store.limit(f"fast:{second}", app.limit, per=3600, timeout=30):
            report("fast", window=second)
        if second != before:
            report("exact", window=second, allowed=store.limit(f"exact:{second}", 5, per=3600, exact=True).allowed)
            store.increment("visits", ex=3600)
            store.run(add_order)


if __name__ == "__main__":
    directory, member_id, redis, *peers = sys.argv[1:]
    members = dict(enumerate(peers, 1))
    with tenure.open(
        directory, shared=True, cluster="shop", member_id=int(member_id), members=members, redis=redis
    ) as opened:
        serve(opened)
