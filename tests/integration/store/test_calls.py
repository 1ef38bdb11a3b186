"""Every store method, through the blocking and asyncio APIs, on every backend in `ways.py`.

`store` is the blocking store or its `aio`, and `plain` is always the blocking one. Tests that wait in real time
are marked `system`.
"""

import asyncio
import contextlib
import dataclasses
import enum
import inspect
import math
import queue
import random
import re
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path

import pytest
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.store.awaited import Awaited

import tenure
from tenure._api import json_values
from tenure._api.codec import locks
from tenure._services.locks.renewals import renewals
from tenure.errors import Conflict, InvalidArgument, LockHeld, LockNotHeld, Timeout

MANY = {b"key/%02d" % number: b"%d" % number for number in range(20)}


@pytest.fixture
def starts_runs(way):
    if not way.starts_runs:
        pytest.skip("does not apply to a store whose scheduled jobs run only when a test asks")


@pytest.fixture
def opens_blocks(way, request):
    if way.is_connection and request.node.callspec.params.get("store") != "blocking":
        pytest.skip("does not apply to asyncio over a connection: see test_refused_calls.py")


# ---------------------------------------------------------------------------------------------------------------- keys


def test_running_store_is_ready(store):
    assert store.is_ready(timeout=HANG_S) is True


def test_set_get_and_delete(store):
    assert (store.get("a"), store.get("a", 5), store.exists("a")) == (None, 5, False)
    store.set("a", b"1")
    assert (store.get("a"), store.get(bytearray(b"a"), timeout=HANG_S), store.exists(b"a")) == (b"1", b"1", True)
    assert (store.delete("a", "b"), store.delete("a"), store.delete()) == (1, 0, 0)


def test_subclasses_of_str_and_bytes_are_stored_as_their_contents(store):
    raw, name = type("Raw", (bytes,), {}), enum.StrEnum("Name", "A B")
    store.set(raw(b"a"), raw(b"1"))
    store.set_many({name.B: raw(b"2")})
    store.run(lambda transaction: transaction.set(raw(b"c"), raw(transaction[name.A])))
    assert store.get_many([name.A, raw(b"b"), "c"]) == [b"1", b"2", b"1"]
    assert (store.get(raw(b"b")), store.get(name.B), store.delete(raw(b"a"), name.B)) == (b"2", b"2", 2)


def test_get_set_and_delete_multiple_keys(store):
    for key, value in MANY.items():
        store.set(key, value)
    assert store.get_many([*MANY, "none", b"key/00"]) == [*MANY.values(), None, b"0"]
    assert store.get_many(iter(MANY)) == list(MANY.values())
    assert store.get_many([]) == []
    assert store.delete(*MANY, "none") == 20
    store.set_many({})
    store.set_many({"some/a": b"1", "some/b": b"2"})
    assert store.get_many(["some/b", "some/a"]) == [b"2", b"1"]


def test_items_and_keys_support_prefix_range_reverse_and_limit(store):
    for key, value in {**MANY, b"other": b""}.items():
        store.set(key, value)
    assert list(store.items("key/")) == list(MANY.items())
    assert list(store.keys()) == [*MANY, b"other"]
    assert list(store.items(start="key/03", stop="key/06")) == list(MANY.items())[3:6]
    assert list(store.items("key/", reverse=True, limit=2)) == [(b"key/19", b"19"), (b"key/18", b"18")]


def test_conditional_writes_apply_only_if_the_condition_holds(store):
    assert (store.set_if_absent("a", b"1"), store.set_if_absent("a", b"2")) == (True, False)
    assert (store.compare_and_set("a", b"2", b"3"), store.compare_and_set("a", b"1", b"4")) == (False, True)
    assert (store.compare_and_set("a", None, b"5"), store.compare_and_set("b", None, b"5")) == (False, True)
    assert store.get_many(["a", "b"]) == [b"4", b"5"]


def test_increment_append_and_pop(store):
    assert (store.increment("n"), store.increment("n", -4), store.increment("n", 45)) == (1, -3, 42)
    assert store.append("n", b"!") == 3
    with pytest.raises(InvalidArgument, match="not a number"):
        store.increment("n")
    assert (store.pop("n"), store.pop("n", None)) == (b"42!", None)
    with pytest.raises(KeyError):
        store.pop("n")


def test_ttls_can_be_set_extended_and_removed(store):
    store.set("a", b"1", ex=1000)
    store.increment("n", ex=500)
    assert (round(store.ttl("a"), -2), round(store.ttl("n"), -2), store.ttl("none")) == (1000, 500, None)
    assert (store.expire("a", ex=2000, lt=True), store.expire("a", ex=2000, gt=True)) == (False, True)
    assert round(store.ttl("a"), -2) == 2000
    assert (store.persist("a"), store.persist("a"), store.ttl("a")) == (True, False, math.inf)


@pytest.mark.system
@pytest.mark.parametrize(
    "read",
    [
        lambda store: store.get("a"),
        lambda store: store.get_many(["a"])[0],
        lambda store: store.ttl("a"),
        lambda store: dict(store.items()).get(b"a"),
    ],
    ids=["get", "get_many", "ttl", "items"],
)
def test_key_seen_as_expired_is_gone_for_every_kind_of_read(store, read):
    store.set("a", b"1", px=15)
    while read(store) is not None:  # spin, so that a read sees the expiry before the leader removes the key
        pass
    assert (store.get("a"), store.get_many(["a"]), store.ttl("a"), list(store.keys())) == (None, [None], None, [])


def test_a_read_with_max_age_sees_the_callers_own_write(store):
    store.set("a", b"1")
    assert store.get("a", max_age=60) == store.get(bytearray(b"a"), max_age=60) == b"1"
    assert store.get_many(iter(["a", "b"]), max_age=60) == [b"1", None]
    assert list(store.items(max_age=60)) == [(b"a", b"1")]


@pytest.mark.parametrize(
    ("call", "field"),
    [
        (lambda store: store.get(1), "key"),
        (lambda store: store.get("a", max_age=-1), "max_age"),
        (lambda store: store.get("a", timeout="soon"), "timeout"),
        (lambda store: store.get_many("ab"), "keys"),
        (lambda store: list(store.items(limit=-1)), "limit"),
        (lambda store: list(store.json.items(limit=1.5)), "limit"),
        (lambda store: store.run(lambda transaction: transaction.items("some/", limit="1")), "limit"),
        (lambda store: store.set("a", "text"), "value"),
        (lambda store: store.set(None, b""), "key"),
    ],
)
def test_invalid_argument_error_names_the_argument(store, call, field):
    with pytest.raises(InvalidArgument, match=field):
        call(store)


def test_json_values_round_trip(store):
    store.json.set("a", {"b": [1, None]})
    store.json.set_many({"some/1": True, "some/2": 2})
    assert (store.json.get("a"), store.get("a")) == ({"b": [1, None]}, b'{"b":[1,null]}')
    assert dict(store.json.items("some/")) == {b"some/1": True, b"some/2": 2}
    assert (store.json.pop("some/2"), store.json.pop("some/2", 0)) == (2, 0)


def test_json_view_supports_ttls_counters_and_listings(store):
    values = store.json
    assert (values.set_if_absent("a", None, ex=1000), values.set_if_absent("a", 1)) == (True, False)
    assert (values.exists("a"), values.exists("b"), round(values.ttl("a"), -2)) == (True, False, 1000)
    assert (values.expire("a", ex=10, gt=True), values.persist("a"), values.ttl("a")) == (False, True, math.inf)
    assert (values.increment("b", 2), values.set("c", "é")) == (2, None)
    assert values.get_many(iter("cbad")) == ["é", 2, None, None]
    assert list(values.items(start="b", reverse=True, limit=1)) == [(b"c", "é")]
    assert list(values.items(stop="c")) == [(b"a", None), (b"b", 2)]
    store.run(lambda transaction: transaction.json.delete("c"))
    assert values.delete("a", "b", "c") == 2


def test_json_compare_and_set_compares_decoded_values(store):
    store.set("a", b'{ "b": [1.0, true], "a": "\\u00e9" }')
    for other in (None, {"a": "é"}, {"a": "é", "b": [1, 1]}, {"a": "é", "b": [True, True]}, {"a": "é", "b": [1]}):
        assert not store.json.compare_and_set("a", other, 0)
    assert store.json.compare_and_set("a", {"a": "é", "b": (1, True)}, None, ex=1000)
    assert (store.get("a"), round(store.ttl("a"), -2)) == (b"null", 1000)
    assert (store.json.compare_and_set("a", None, 1), store.json.compare_and_set("missing", None, 2)) == (True, True)
    assert store.get_many(["a", "missing"]) == [b"1", b"2"]


@pytest.mark.parametrize(("meanwhile", "after"), [(b"[ 1 ]", b"2"), (b"[3]", b"[3]")])
def test_json_compare_and_set_rechecks_after_a_concurrent_write(plain, monkeypatch, meanwhile, after):
    def write_first(*given, **named):
        monkeypatch.undo()
        plain["a"] = meanwhile
        return plain.compare_and_set(*given, **named)

    plain["a"] = b"[1]"
    monkeypatch.setattr(plain, "compare_and_set", write_first)
    assert (plain.json.compare_and_set("a", [1], 2), plain["a"]) == (after == b"2", after)


def test_store_supports_dict_syntax(plain):
    plain["a"] = b"1"
    assert (plain["a"], "a" in plain, "b" in plain, len(plain)) == (b"1", True, False, 1)
    del plain["a"]
    with pytest.raises(KeyError):
        plain["a"]


def test_state_hash_follows_the_local_copy(plain, way):
    if way.is_connection:
        pytest.skip("does not apply to a store without a copy: see test_refused_calls.py")
    before = plain.state_hash
    plain["a"] = b"2"
    wait_until(lambda: plain.state_hash != before)


# -------------------------------------------------------------------------------------------- snapshots, transactions


@pytest.mark.usefixtures("opens_blocks")
def test_snapshot_does_not_see_later_writes(store, plain):
    plain.set_many({"some/a": b"1", "some/b": b"2"})
    with store.snapshot() as then:
        assert isinstance(then, tenure.Snapshot)
        assert (then["some/a"], then.get("none"), list(then.keys())) == (b"1", None, [b"some/a", b"some/b"])
        version = then.version
        plain["some/a"] = b"3"
        with contextlib.suppress(Conflict):  # raised by backends without a local replica
            assert then["some/a"] == b"1"
        assert plain.snapshot().version > version


@pytest.mark.usefixtures("opens_blocks")
def test_transaction_commits_or_raises_conflict(store, plain):
    plain["some/a"] = b"1"
    with store.transaction() as transaction:
        assert isinstance(transaction, tenure.Transaction)
        transaction["some/b"] = transaction.pop("some/a") + b"!"
        assert list(transaction.items("some/")) == [(b"some/b", b"1!")]
    assert transaction.made > 0
    with pytest.raises(Conflict), store.transaction() as transaction:  # noqa: PT012
        transaction["some/a"] = transaction["some/b"]
        plain["some/b"] = b"2"
    assert list(plain.items()) == [(b"some/b", b"2")]


def test_transaction_function_is_retried_after_a_conflict(store, plain):
    plain["a"], seen = b"1", []

    def double(transaction):
        seen.append(transaction["a"])
        transaction["a"] = seen[-1] * 2
        plain.compare_and_set("a", b"1", b"2")
        return len(seen)

    assert (store.run(double), seen, plain["a"]) == (2, [b"1", b"2"], b"22")


def test_blocking_run_rejects_async_functions(plain):
    async def write(transaction):
        transaction["a"] = b"1"

    def wrapper(transaction):
        transaction["a"] = b"2"
        return write(transaction)

    async def decorated(*given, **named):
        await write(*given, **named)

    for function in (
        write,
        wrapper,
        lambda transaction: decorated(transaction.json),
        lambda transaction: decorated(transaction=transaction),
        lambda transaction: write(transaction.json),
    ):
        with pytest.raises(InvalidArgument, match=r"store\.aio\.run.*coordinator\.kv\.aio\.run"):
            plain.run(function)
    assert "a" not in plain


def test_transaction_function_can_return_a_coroutine_to_await_after_commit(plain):
    async def notify():
        return "notified"

    def write(transaction):
        transaction["a"] = b"1"
        return notify()

    assert (asyncio.run(plain.run(write)), plain["a"]) == ("notified", b"1")


def test_error_for_a_dict_value_suggests_store_json(store):
    for write in (
        lambda: store.set("a", {}),
        lambda: store.set_many({"a": {}}),
        lambda: store.set_if_absent("a", {}),
        lambda: store.compare_and_set("a", b"1", {}),
        lambda: store.run(lambda transaction: transaction.set("a", {})),
    ):
        with pytest.raises(InvalidArgument, match=r"not dict\. .*`store\.json`"):
            write()


# ------------------------------------------------------------------------------------------------------------ services


def test_watch_reports_changes_and_resumes_from_a_cursor(store, plain):
    changes = store.watch("a", after=plain.snapshot().version)
    plain["a1"], plain["b"] = b"1", b"2"
    del plain["a1"]
    first, second = next(changes), next(changes)
    assert isinstance(first, tenure.Change)
    assert (first[:2], second[:2]) == ((b"a1", b"1"), (b"a1", None))
    assert next(store.watch("a", after=first.place)) == second


@pytest.mark.parametrize("take", [lambda store: store.lock, lambda store: store.elected], ids=["lock", "elected"])
def test_locks_and_roles_are_exclusive_with_increasing_tokens(store, plain, take):
    with take(store)("job", ttl=HANG_S) as lock:
        assert isinstance(lock, tenure.Lock | tenure.AsyncLock)
        with pytest.raises(Timeout), take(plain)("job", timeout=0):
            pass
    with take(plain)("job", timeout=HANG_S) as later:
        assert later.token > lock.token


def test_release_inside_a_block_frees_the_lock_once(store, plain):
    with contextlib.ExitStack() as later:
        with store.lock("early", ttl=HANG_S) as lock:
            released = lock.release()
            if inspect.isawaitable(released):
                store._finished(released)
            successor = later.enter_context(plain.lock("early", ttl=HANG_S, timeout=HANG_S))
        assert successor.owner().token == successor.token


def test_semaphore_limits_concurrent_holders(store, plain):
    other = plain.semaphore("pool", 2, ttl=HANG_S, timeout=0)
    with store.semaphore("pool", 2, ttl=HANG_S) as first, other as second:
        assert isinstance(first, tenure.Permit | tenure.AsyncPermit)
        assert [one.token for one in store.semaphore("pool", 2).owners()] == [first.token, second.token]
        with pytest.raises(tenure.errors.LockHeld), store.semaphore("pool", 2, timeout=0.02):
            pass
        with store.semaphore("pool", 3, timeout=HANG_S) as third:
            assert not third.lost.is_set()
    assert other.owners() == []


@pytest.mark.parametrize("take", ["lock", "elected", "semaphore"])
def test_revoked_holder_loses_the_lock_at_its_next_renewal(store, plain, take):
    arguments = ("stuck", 1) if take == "semaphore" else ("stuck",)
    operator = getattr(store, take)(*arguments)
    ending = contextlib.nullcontext() if take == "elected" else pytest.raises(tenure.errors.LockLost, match="revoked")
    with ending, getattr(plain, take)(*arguments, ttl=10 * HANG_S) as held:
        assert [operator.revoke(held.token + step) for step in (1, 0, 0)] == [False, True, True]
        with pytest.raises(tenure.errors.LockHeld), getattr(store, take)(*arguments, timeout=0):
            pass
        acquisition = held._acquisition if take == "semaphore" else held._own_acquisition()
        acquisition.renew_at = 0  # force a renewal now
        renewals().request_scan()
        assert held.lost.wait(HANG_S)
    assert not operator.revoke(held.token)


def test_forced_revocation_passes_the_lock_to_the_next_waiter(store, plain):
    def guard(of, **options):
        return of.lock("dead", ttl=10 * HANG_S, **options)

    with guard(plain) as dead, ThreadPoolExecutor(1) as pool:
        assert not guard(store).revoke(dead.token + 1000, force=True)
        with pytest.raises(tenure.errors.LockHeld), guard(store, timeout=0):
            pass
        waiting = pool.submit(guard(plain, timeout=HANG_S).acquire)
        assert [guard(store).revoke(dead.token, force=True) for _ in range(2)] == [True, False]
        successor = waiting.result()
    assert successor.token > dead.token
    with pytest.raises(tenure.errors.LockHeld), guard(store, timeout=0):  # the new holder still has the lock
        pass
    successor.release()


@pytest.mark.parametrize("exact", [None, False, True])
def test_rate_limit_rejects_excess_requests(store, request, exact):
    decisions = [store.limit(request.node.name, 2, per=1000, exact=exact) for _ in range(4)]
    assert isinstance(decisions[0], tenure.Decision)
    assert [bool(one) for one in decisions] == [True, True, False, False]
    assert decisions[-1].retry_after > 900


@pytest.mark.parametrize("sliding", [False, True])
def test_rate_limit_supports_cost_peek_and_reset(store, request, sliding):
    key, per = request.node.name, timedelta(days=1000)
    assert store.limit(key, 5, per=per, cost=4, sliding=sliding).remaining == 1
    assert store.peek_limit(key, 5, per=per, sliding=sliding) == (True, 1, 0)
    assert not store.limit(key, 5, per=per, cost=2, sliding=sliding)
    store.reset_limit(key, per=per)
    assert store.limit(key, 5, per=per, cost=5, sliding=sliding)


def test_settings_reflect_key_changes(store, plain):
    plain["app/workers"] = b"2"
    settings = store.settings("app/", dataclasses.make_dataclass("Settings", [("workers", int, 1)]))
    assert settings.workers == 2
    plain["app/workers"] = b"3"
    wait_until(lambda: settings.workers == 3)


@pytest.mark.system
@pytest.mark.usefixtures("starts_runs")
def test_scheduled_job_runs(plain):
    runs = queue.Queue()
    schedule = plain.every(timedelta(seconds=0.1), name="blocking")(runs.put)
    assert isinstance(schedule, tenure.Schedule)
    assert isinstance(runs.get(timeout=HANG_S), tenure.Run)
    schedule.stop()
    assert isinstance(schedule.last_run(), tenure.LastRun)


@pytest.mark.system
@pytest.mark.usefixtures("starts_runs")
def test_scheduled_async_job_runs(plain):
    async def first_run():
        runs = asyncio.Queue()
        schedule = plain.aio.every(timedelta(seconds=0.1), name="asyncio")(runs.put)
        try:
            return await asyncio.wait_for(runs.get(), HANG_S)
        finally:
            await asyncio.to_thread(schedule.stop)

    assert asyncio.run(first_run()).attempt == 1


def test_cached_function_recomputes_only_after_invalidation(store, plain):
    runs = []

    def compute(key):
        runs.append(key)
        return (key, len(runs)) if key else None

    async def compute_async(key):
        return compute(key)

    decorate = store.cached(ttl=timedelta(hours=1), stale=60, timeout=HANG_S)
    function = decorate(compute if store is plain else compute_async)
    finish = (lambda result: result) if store is plain else store._finished
    assert [finish(function(key)) for key in ("a", "", "a", "")] == [["a", 1], None, ["a", 1], None]
    finish(function.invalidate(key="a"))
    assert [finish(function("a")), finish(function("")), finish(function(key="a"))] == [["a", 3], None, ["a", 3]]
    finish(function.invalidate_all())
    assert [finish(function("")), finish(function("a"))] == [None, ["a", 5]]
    assert list(plain.keys()) == list(plain.keys("tenure:limit:"))  # counters of other tests may remain


# ------------------------------------------------------------------------------------------------ TTLs in transactions


def test_keep_ttl_keeps_the_expiry_of_every_kind_of_write(store, plain):
    writes = [
        lambda **options: store.set("key", b"1", **options),
        lambda **options: store.json.set("key", 1, **options),
        lambda **options: store.compare_and_set("key", b"0", b"1", **options),
        lambda **options: store.json.compare_and_set("key", 0, 1, **options),
        lambda **options: store.run(lambda tx: tx.set("key", b"1", **options)),
        lambda **options: store.run(lambda tx: tx.json.set("key", 1, **options)),
    ]
    for write in writes:
        plain.set("key", b"0", ex=1000)
        before = plain.ttl("key")
        for options in ({"keep_ttl": True, "ex": 5}, {"keep_ttl": True, "px": 5}, {"keep_ttl": 1}):
            with pytest.raises(InvalidArgument, match="keep_ttl"):
                write(**options)
        write(keep_ttl=True)
        assert plain["key"] == b"1"
        assert 500 < plain.ttl("key") <= before
    store.run(lambda tx: tx.set("new", b"", keep_ttl=True))
    assert store.compare_and_set("newer", None, b"", keep_ttl=True)
    assert plain.ttl("new") == plain.ttl("newer") == math.inf


STEPS = [
    lambda target: target.set("key", b"5"),
    lambda target: target.set("key", b"x", ex=2000),
    lambda target: target.set("key", b"7", keep_ttl=True),
    lambda target: target.delete("key") and None,
    lambda target: target.increment("key", 2**62),
    lambda target: target.increment("key", -3, ex=3000),
    lambda target: target.persist("key"),
    lambda target: target.expire("key", ex=4000),
    lambda target: target.expire("key", ex=5000, nx=True),
    lambda target: target.expire("key", px=6_000_000, xx=True),
    lambda target: target.expire("key", ex=3500, gt=True),
    lambda target: target.expire("key", ex=2500, lt=True),
    lambda target: target.expire("key", ex=math.inf),
    lambda target: target.expire("key", ex=math.inf, gt=True),
    lambda target: target.expire("key", ex=math.inf, lt=True),
]


def state_of(target):
    left_s = target.ttl("key")
    return target.get("key"), left_s if left_s in {None, math.inf} else math.ceil(left_s / 500)


def outcomes_of(target, steps):
    outcomes = []
    for step in steps:
        try:
            outcomes.append(step(target) or None)
        except InvalidArgument as error:
            outcomes.append(error.details["reason"])
        outcomes.append(state_of(target))
    return outcomes


def test_ttl_calls_do_the_same_in_a_transaction_as_on_the_store(plain):
    draw = random.Random(7)
    for _ in range(25):
        first, *steps = draw.choice(STEPS[:4]), *draw.sample(STEPS, 4)
        results = []
        for run in (lambda function: function(plain), plain.run):
            plain.delete("key")
            first(plain)
            results.append((run(lambda target, steps=steps: outcomes_of(target, steps)), state_of(plain)))
        assert results[0] == results[1], [STEPS.index(step) for step in (first, *steps)]


@pytest.mark.parametrize(
    "read",
    [
        lambda tx: tx.ttl("key"),
        lambda tx: tx.json.expire("key", ex=50),
        lambda tx: tx.json.persist("key"),
        lambda tx: tx.json.increment("key"),
    ],
    ids=["ttl", "expire", "persist", "increment"],
)
def test_ttl_calls_count_as_reads(plain, read):
    plain.set("key", b"1", ex=1000)
    with pytest.raises(Conflict), plain.transaction() as tx:  # noqa: PT012 - the commit raises
        read(tx)
        tx["key/other"] = b""
        plain.expire("key", ex=2000)
    assert (plain["key"], plain.ttl("key") > 1000) == (b"1", True)


@pytest.mark.usefixtures("opens_blocks")
def test_snapshot_keeps_its_ttls_and_works_in_async_with(plain):
    async def read():
        async with plain.aio.snapshot() as view:
            ttls = view.ttl("key"), view.json.ttl("plain"), view.ttl("missing")
            await plain.aio.persist("key")
            with contextlib.suppress(Conflict):  # without a local copy
                assert view.ttl("key") <= 1000
        with pytest.raises(tenure.errors.Closed):
            view.ttl("key")
        with await asyncio.create_task(plain.aio.snapshot()) as later:
            return (*ttls, later.ttl("key"))

    plain.set("key", b"", ex=1000)
    plain.set("plain", b"")
    assert asyncio.run(read()) == (pytest.approx(750, abs=250), math.inf, None, math.inf)


# ------------------------------------------------------------------------------------------ require and ephemeral keys

HOLDERS = {
    "lock": lambda store, name: store.lock(name, ttl=600),
    "role": lambda store, name: store.elected(name, ttl=600),
    "permit": lambda store, name: store.semaphore(name, 2, ttl=600),
    "ephemeral key": lambda store, name: store.ephemeral(name, b"", ttl=600),
}


@pytest.mark.parametrize("kind", HOLDERS)
def test_commit_succeeds_only_while_the_required_lock_is_held(store, plain, kind):
    attempts = []

    def write(tx, value, meanwhile=lambda: None):
        attempts.append(value)
        tx.require(required)
        tx["ledger/entry"] = tx.get("ledger/entry", b"") + value
        meanwhile()

    def take_over():
        if len(attempts) == 2:  # in another group than the lock's, the changed key may cause a retry first
            assert HOLDERS[kind](plain, "ledger").revoke(held.token, force=True)
            plain["ledger/entry"] = b"successor"

    held = HOLDERS[kind](store, "ledger").acquire()
    required = held._target if isinstance(held, Awaited) else held
    try:
        store.run(lambda tx: write(tx, b"first"))
        store.run(lambda tx: tx.require(required))
        assert plain["ledger/entry"] == b"first"
        with pytest.raises(LockNotHeld, match=r"ledger"):
            store.run(lambda tx: write(tx, b"late", take_over))
        assert (plain["ledger/entry"], held.lost.is_set()) == (b"successor", True)
        assert len(attempts) <= (2 if len(plain._groups.backends) == 1 else 3)
    finally:
        store._finished(held.release()) if store is not plain else held.release()


def test_transaction_without_writes_is_refused_after_a_revocation(plain):
    first, second = (plain.lock(name, ttl=600).acquire() for name in ("lock/1", "lock/2"))
    second.revoke(second.token)
    with pytest.raises(LockNotHeld, match=r"lock/2"), plain.transaction() as tx:  # noqa: PT012 - the commit raises
        tx.require(first)
        tx.require(second)
    assert not first.lost.is_set()
    first.release()
    second.release()


def test_ephemeral_key_exists_during_its_block_and_excludes_others(store, plain):
    plain["workers/a"] = b"left over"
    key = store.ephemeral("workers/a", b"\xff", ttl=600)
    with key:
        assert list(plain.items("workers/")) == [(b"workers/a", b"\xff")]
        with pytest.raises(LockHeld, match="ephemeral key 'workers/a'"):
            plain.ephemeral("workers/a", b"rival", timeout=0).acquire()
        key.set(b"draining")
        assert (plain["workers/a"], plain.ttl("workers/a") < 700) == (b"draining", True)
        assert key.owner().token == key.token
    assert "workers/a" not in plain
    with pytest.raises(LockNotHeld, match="released"):
        key.set(b"late")


def test_former_holder_leaves_an_equal_value_of_its_successor_alone(plain):
    former, successor = (plain.ephemeral("workers/a", b"same", ttl=600) for _ in range(2))
    former.acquire()
    assert successor.revoke(former.token, force=True)
    assert "workers/a" not in plain
    with ThreadPoolExecutor(1) as other_thread:
        other_thread.submit(successor.acquire).result()
    with pytest.raises(LockNotHeld):
        former.set(b"late")
    former.release()
    assert plain["workers/a"] == b"same"
    successor.release()


def test_renewals_of_an_ephemeral_key_cause_no_change_and_no_conflict(plain):
    def renew():
        acquisition = key._own_acquisition()
        acquisition.options.ttl_ms += 100_000
        acquisition.options.backend.send(acquisition.request(locks.RENEW), None)

    def list_and_write(*meanwhile):
        with plain.transaction() as tx:
            tx["copy"] = tx["w/a"] + b"".join(value for _, value in tx.items("w/"))
            for step in meanwhile:
                step()

    with plain.ephemeral("w/a", b"up", ttl=600) as key:
        list_and_write(renew, renew)
        assert plain.ttl("w/a") > 700
        with pytest.raises(Conflict):
            list_and_write(lambda: key.set(b"draining"), renew, renew)
        list_and_write(renew)
        with plain.watch("w/") as changes:
            renew()
            key.set(b"last")
            assert changes.next(timeout=HANG_S).value == b"last"


# ------------------------------------------------------------------------------------------------------------- records


@dataclasses.dataclass(frozen=True)
class User:
    name: str
    visits: int = 0


def visit(user):
    return dataclasses.replace(user, visits=user.visits + 1)


def test_records_are_stored_listed_updated_and_removed(store, plain):
    users = store.records("users/", User)
    users.set("bob", User("Bob"), ex=1000)
    plain.json.set("users/åsa", {"name": "Åsa", "locale": "sv"}, ex=1000)
    assert users.update("åsa", visit) == users.get("åsa") == User("Åsa", 1)
    assert plain.json["users/åsa"] == {"name": "Åsa", "visits": 1, "locale": "sv"}
    assert max(plain.ttl("users/åsa"), plain.ttl("users/bob")) <= 1000
    assert list(users.keys()) == ["bob", "åsa"]
    assert list(users.items(reverse=True, limit=1)) == list(users.items(start="c")) == [("åsa", User("Åsa", 1))]
    store.run(lambda tx: users.within(tx).set("rob", users.within(tx).pop("bob")))
    assert (users.pop("rob"), users.pop("rob", None), users.get("bob", 0)) == (User("Bob"), None, 0)
    for missing in (lambda: users.pop("rob"), lambda: users.update("rob", visit)):
        with pytest.raises(KeyError, match="rob"):
            missing()
    with (changes := users.watch()):
        users.update("åsa", visit)
        assert (users.delete("åsa"), users.delete("åsa")) == (True, False)
        seen = [changes.next(timeout=HANG_S), next(changes)]
        assert [(change.id, change.value) for change in seen] == [("åsa", User("Åsa", 2)), ("åsa", None)]
        resumed = users.watch(after=seen[0].place)
        assert next(resumed).version == seen[1].version
        resumed.close()


def test_records_serve_as_sliding_sessions(store):
    sessions = store.records("sessions/", User)
    assert [sessions.set_if_absent("ann:1", User(name), ex=1000) for name in ("Ann", "Eve")] == [True, False]
    for id in ("ann:2", "anna:1"):
        sessions.set(id, User("Ann"))
    assert (sessions.expire("ann:1", ex=5000), sessions.expire("ann:1", ex=2000, gt=True)) == (True, False)
    assert 2000 < sessions.ttl("ann:1") <= 5000
    assert (sessions.ttl("ann:2"), sessions.ttl("bob"), sessions.expire("bob", ex=1)) == (math.inf, None, False)
    assert list(sessions.keys("ann:")) == ["ann:1", "ann:2"]
    assert list(sessions.items("ann:", stop="ann:2")) == [("ann:1", User("Ann"))]
    with pytest.raises(InvalidArgument, match="name: expected str"):
        sessions.set_if_absent("bob", User(7))


# --------------------------------------------------------------------------------------------------------- API parity


def calls_of(face):
    return {name for name in dir(face) if not name.startswith("_")}


def parameters_of(call):
    return [(one.name, one.kind, one.default) for one in inspect.signature(call).parameters.values()][1:]


def test_blocking_and_async_apis_have_the_same_signatures():
    calls = calls_of(tenure.AsyncKeyValue)
    assert calls == calls_of(tenure.KeyValue) - {"aio", "state_hash"}
    for name in calls - {"json"}:
        assert parameters_of(getattr(tenure.AsyncKeyValue, name)) == parameters_of(getattr(tenure.KeyValue, name)), name


NOT_FOR_JSON = {
    *("append", "aio", "json", "state_hash", "is_ready", "close", "age", "version"),
    *("cached", "records"),  # have their own serializers
    "ephemeral",  # its value is bytes
    "require",
    *("snapshot", "transaction", "run", "watch"),  # the returned objects have their own `json`
    *("lock", "elected", "semaphore", "limit", "peek_limit", "reset_limit", "every", "settings"),  # they take no values
}


@pytest.mark.parametrize(
    ("on_bytes", "on_json"),
    [
        (tenure.KeyValue, json_values.JsonValues),
        (tenure.AsyncKeyValue, json_values.AsyncJsonValues),
        (tenure.Snapshot, json_values.JsonSnapshot),
        (tenure.Transaction, json_values.JsonTransaction),
    ],
)
def test_json_and_bytes_apis_have_the_same_signatures(on_bytes, on_json):
    assert calls_of(on_json) == calls_of(on_bytes) - NOT_FOR_JSON
    for name in calls_of(on_json):
        assert parameters_of(getattr(on_json, name)) == parameters_of(getattr(on_bytes, name)), name


def test_this_file_covers_every_public_method():
    assert calls_of(tenure.KeyValue) <= set(re.findall(r"\b(?:store|plain)\.(\w+)", Path(__file__).read_text()))
