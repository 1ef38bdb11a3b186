"""Key expiry with a backlog of expired keys, on `memory://`, and with out-of-range TTLs."""

import asyncio
import threading
from dataclasses import dataclass, make_dataclass

import pytest
import redis
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._api.watching import watch
from tenure._memory.state import State
from tenure.errors import InvalidArgument, Timeout


@dataclass(frozen=True)
class Site:
    maintenance: bool = False


@pytest.mark.parametrize("is_set_first", [True, False])
def test_settings_drop_an_expired_flag_without_a_deletion_event(store, monkeypatch, is_set_first):
    """Simulates an expiry backlog by dropping the event. A real backlog would depend on the machine's speed."""

    class WithoutRemovals(watch.Subscription):
        def has_news(self):
            while self.queue and self.queue[0].value is None:
                self.queue.popleft()
            return super().has_news()

    monkeypatch.setattr(watch, "Subscription", WithoutRemovals)
    if is_set_first:
        store.set("site/maintenance", b"true", ex=3600)
    site = store.settings("site/", Site)
    if not is_set_first:
        store.set("site/maintenance", b"true", ex=3600)
    wait_until(lambda: site.maintenance)
    store.expire("site/maintenance", ex=0.3)
    wait_until(lambda: not site.maintenance)


def test_settings_fetch_ttls_concurrently_without_blocking_updates(connect, monkeypatch):
    store, names = connect(), [f"flag{number}" for number in range(50)]
    asked, may_answer, query = [], threading.Event(), store._backend.query_async

    async def slow_for_ttls(command, timeout_s):
        if command[0] == b"PTTL":
            asked.append(command[1])
            while not may_answer.is_set():  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            if len(asked) == len(names):
                raise Timeout("all of the first requests fail")
        return await query(command, timeout_s)

    monkeypatch.setattr(store._backend, "query_async", slow_for_ttls)
    store.set_many({f"flags/{name}": b"true" for name in names})
    flags = store.settings("flags/", make_dataclass("Flags", [(name, bool, False) for name in names]))
    wait_until(lambda: len(asked) == len(names))
    connect().set("flags/flag7", b"false")
    wait_until(lambda: not flags.flag7)
    may_answer.set()
    wait_until(lambda: asked.count(b"flags/flag8") > 1, "a failed request is repeated")


def test_redis_watch_detects_swapdb_of_keys_written_together(tmp_path):
    with tenure.open(tmp_path, redis="127.0.0.1:0", config=STABLE) as store:
        url = f"redis://{store.engine.redis_address}"
        with redis.from_url(url, socket_timeout=HANG_S) as client, client.pipeline() as watcher:
            client.eval("redis.call('SET', 'k', 0) redis.call('SELECT', 1) redis.call('SET', 'k', 1)", 0)
            watcher.watch("k")
            client.swapdb(0, 1)
            watcher.multi()
            with pytest.raises(redis.WatchError):
                watcher.set("k", 2).execute()


def test_in_memory_expiry_does_not_scan_all_keys():
    class Unlisted(dict):
        def __iter__(self):
            pytest.fail("all keys were scanned")

        items = values = keys = __iter__

    state = State()
    state.databases[0] = Unlisted()
    for n in range(1, 101):
        state.put(0, b"%d" % n, b"", n)
    for later_ms in range(1000, 3000):
        state.set_expiry(0, b"2", later_ms)
    state.drop(0, b"3")
    state.begin(4)
    assert [key for _, key, _ in state.drop_expired()] == [b"1", b"4"]
    assert len(state._expiries) <= 200


def set_in_a_transaction(store, ttl):
    with store.transaction() as transaction:
        transaction.set("key", b"", ex=ttl)


@pytest.mark.parametrize(
    ("name", "call"),
    [
        ("ex", set_in_a_transaction),
        ("ttl", lambda store, ttl: store.lock("job", ttl=ttl)),
        ("ttl", lambda store, ttl: store.semaphore("jobs", 2, ttl=ttl)),
        ("ttl", lambda store, ttl: store.every(3600, name="job", ttl=ttl)(print)),
    ],
    ids=["transaction", "lock", "semaphore", "schedule"],
)
def test_out_of_range_ttl_error_names_the_argument(tmp_path, name, call):
    with tenure.open(tmp_path, config=STABLE) as store, pytest.raises(InvalidArgument, match=f"^{name}: .*5e.12 sec"):
        call(store, 5e12)
