"""A worker for `test_rolling_restart.py`. It simulates requests until EOF, and prints events as JSON."""

import asyncio
import json
import os
import select
import signal
import sys
import threading
import time
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta

import pydantic

import tenure
from tenure.errors import Closed

HANG_S = float(os.environ["HANG_S"])
EXACT_LIMIT = 5
PAUSE_S = 0.02
TICK = timedelta(seconds=1)
YEARLY = os.environ["YEARLY"]


# The models report from the thread that builds them, since the request loop may be waiting for a write.
@dataclass(frozen=True)
class Plain:
    limit: int = 0
    revision: int = 0

    def __post_init__(self):
        report("settings", revision=self.revision)


class Validated(pydantic.BaseModel):
    limit: int = 0
    revision: int = 0

    def model_post_init(self, context):
        report("settings", revision=self.revision)


def report(kind, **facts):
    os.write(1, json.dumps({"kind": kind, "pid": os.getpid(), "at": time.monotonic(), **facts}).encode() + b"\n")


def report_run(name, run):
    report("run", name=name, due=run.due.timestamp(), attempt=run.attempt, token=run.token)


def declare_rare_schedules(store, daily_at):
    """Declare daily and yearly jobs. The test backdates the yearly ones to run them."""
    store.every(daily_at, name="daily", tz="Asia/Kolkata")(lambda run: report_run("daily", run))
    store.every(YEARLY, name="caught up")(lambda run: report_run("caught up", run))
    store.every(YEARLY, name="skipped", catch_up=False)(lambda run: report_run("skipped", run))
    for name, retry in (("retried", True), ("not retried", False)):

        @store.every(timedelta(seconds=0.5), name=name, retry=retry, ttl=3)
        def die_when_asked(run, name=name):
            if run.attempt > 1:
                report_run(name, run)
            elif store.pop(f"kill/{name}", None):
                report_run(name, run)
                os.kill(os.getpid(), signal.SIGKILL)


def follow_orders(changes):
    with suppress(Closed):
        last = None
        for change in changes:
            if last is not None and change.json["count"] != last + 1:
                report("fault", after=last, came=change.json["count"])
            last = change.json["count"]


def add_order(tx):
    tx.json["orders"] = {"count": tx.json.get("orders", {"count": 0})["count"] + 1}


def seconds():
    """For each request, yield the current second and whether this is the first request in it."""
    report("ready")
    second = None
    while not select.select([sys.stdin], [], [], 0)[0]:
        before, second = second, int(time.monotonic())
        yield second, second != before
    report("drained")
    sys.stdin.read()


def serve(store, decisions):
    app = store.settings("app/", Plain, timeout=HANG_S)

    @store.every(TICK, name="tick", ttl=20)
    def tick(run):
        report_run("tick", run)
        time.sleep(0.4)  # long enough for restarts to overlap with runs

    own = f"drafts/{os.getpid()}/"
    for second, is_first in seconds():
        decisions[second, store.limit(f"fast:{second}", app.limit, per=3600, timeout=HANG_S).allowed] += 1
        if is_first:
            report("exact", window=second, allowed=store.limit(f"x:{second}", EXACT_LIMIT, per=60, exact=True).allowed)
            store.increment("visits", ex=3600)
            store.run(add_order)
            store.json[own + "a"] = [second]
            assert list(store.keys(own)) == [own.encode() + b"a"]
            assert (store.json.pop(own + "a"), store.get(own + "a", 0)) == ([second], 0)
        time.sleep(PAUSE_S)


async def serve_asyncio(opened, decisions):
    async with opened:
        store = opened.aio
        app = await store.settings("app/", Validated, timeout=HANG_S)

        @store.every(TICK, name="tick", ttl=20)
        async def tick(run):
            report_run("tick", run)
            await asyncio.sleep(0.4)

        own = f"drafts/{os.getpid()}/"
        for second, is_first in seconds():
            decisions[second, (await store.limit(f"fast:{second}", app.limit, per=3600, timeout=HANG_S)).allowed] += 1
            if is_first:
                decision = await store.limit(f"x:{second}", EXACT_LIMIT, per=60, exact=True)
                report("exact", window=second, allowed=decision.allowed)
                await store.increment("visits", ex=3600)
                await store.run(add_order)
                await store.json.set(own + "a", [second])
                assert [key async for key in store.keys(own)] == [own.encode() + b"a"]
                assert (await store.json.pop(own + "a"), await store.get(own + "a", 0)) == ([second], 0)
            await asyncio.sleep(PAUSE_S)


def main(kind, daily_at, directory, member_id, all_redis, *peers):
    if kind == "connect":
        store = tenure.connect(all_redis, timeout=HANG_S)
    else:
        members, redis = dict(enumerate(peers, 1)), all_redis.split(",")[int(member_id) - 1]
        config = tenure.Config(call_timeout_s=HANG_S, stall_limit_s=HANG_S)
        store = tenure.open(
            directory,
            shared=True,
            cluster="shop",
            member_id=int(member_id),
            members=members,
            redis=redis,
            config=config,
        )
    decisions = Counter()
    with store:
        while store.get("app/limit", timeout=HANG_S) is None:  # written once the group has formed
            if select.select([sys.stdin], [], [], 0.05)[0]:
                return
        declare_rare_schedules(store, daily_at)
        threading.Thread(target=follow_orders, args=(store.watch("orders"),), daemon=True).start()
        if kind == "asyncio":
            asyncio.run(serve_asyncio(store, decisions))
        else:
            serve(store, decisions)
    for second in {second for second, _ in decisions}:
        report("fast", window=second, passed=decisions[second, True], refused=decisions[second, False])


if __name__ == "__main__":
    threading.excepthook = lambda failure: report("fault", error=repr(failure.exc_value))
    main(*sys.argv[1:])
