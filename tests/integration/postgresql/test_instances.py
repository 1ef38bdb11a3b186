"""Consistency and statement counts with several instances of one store."""

import asyncio
import os
import shutil
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.certificates import Authority
from tests.harness.postgresql_server import bouncer
from tests.harness.speed import fast_enough, took_less
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.postgresql.sites import (
    ENDLESS_S,
    SHORT_S,
    await_lease,
    await_timeout,
    connections,
    is_free,
    statements,
    timed,
)
from tests.integration.sharing.workers import keepers

import tenure
from tenure.errors import Closed, InvalidArgument, LockHeld, Timeout, TooLarge


@pytest.mark.usefixtures("no_late_rows")
def test_each_call_costs_one_statement_and_an_idle_instance_sends_none(site):
    store = site.open()
    store["key"] = b"0"
    before = statements(store)
    for number in range(20):
        assert store.increment("key") == number + 1
        assert store.get("key") == b"%d" % (number + 1)
    assert not store.set_if_absent("key", b"other")
    time.sleep(0.3)  # stay idle
    assert statements(store) - before == 41
    assert site.count("log") == 23  # the first row, the epoch and 21 writes


def test_plain_read_sees_latest_write_from_another_instance(site):
    one, other = site.open(), site.open()
    for number in range(30):
        one["key"] = b"%d" % number
        assert other["key"] == b"%d" % number
        assert other.set_if_absent("key", b"") is False
        del one["key"]
        assert other.compare_and_set("key", b"%d" % number, b"stale") is False
    assert one.state_hash == other.state_hash


@pytest.mark.parametrize("is_pooled", [False, True])
def test_counters_and_locks_are_consistent_across_instances(site, stack, is_pooled):
    via = stack.enter_context(bouncer(site.server, size=2)) if is_pooled else None
    stores, tokens = [site.open(via) for _ in range(4)], []

    def work(store):
        counted = [store.increment("count") for _ in range(25)]
        for _ in range(5):
            with store.lock("ledger", ttl=ENDLESS_S, timeout=HANG_S) as held:
                tokens.append(held.token)
                store["ledger"] = b"%d" % (int(store.get("ledger", b"0")) + 1)
        return counted

    with ThreadPoolExecutor(8) as pool:
        counted = [number for found in pool.map(work, stores * 2) for number in found]
    assert sorted(counted) == list(range(1, 201))
    assert stores[0]["ledger"] == b"40"
    assert tokens == sorted(set(tokens))


def test_lock_is_granted_to_waiters_in_fifo_order(site, monkeypatch):
    holder, order = site.open(), []
    site.prolong_posts(monkeypatch)

    def wait(name, store):
        with store.lock("door", ttl=ENDLESS_S, timeout=HANG_S):
            order.append(name)

    with ThreadPoolExecutor(3) as pool:
        with holder.lock("door", ttl=ENDLESS_S):
            for number in range(3):
                pool.submit(wait, number, site.open())
                wait_until(lambda: site.sql("SELECT count(DISTINCT id) FROM @.posts")[0][0] > number)  # noqa: B023
                time.sleep(0.25)  # space out the waiters, since arrival times are only estimates
        wait("holder", holder)
    assert order == [0, 1, 2, "holder"]


def test_a_waiter_that_gives_up_never_gets_the_lock(site):
    holder, waiter = site.open(), site.open()

    async def cancelled():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(waiter.aio.lock("door").acquire(), 0.2)

    with holder.lock("door", ttl=ENDLESS_S):
        with pytest.raises(LockHeld):
            waiter.lock("door").acquire(timeout=0.2)
        asyncio.run(cancelled())
        waiter.get("anything")
        wait_until(lambda: not waiter._backend.instance.calls.writes)
    assert is_free(holder, "door")


@pytest.mark.speed
def test_key_expires_on_time_for_all_instances(site):
    one, other = site.open(), site.open()
    began = time.monotonic()
    one.set("brief", b"here", ex=0.4)
    assert (other.ttl("brief") or 0) <= 0.4
    wait_until(lambda: other.get("brief") is None)
    took_less(time.monotonic() - began, 0.8)
    assert one.get("brief") is None


@pytest.mark.speed
@pytest.mark.parametrize("shared", [False, True])
def test_max_age_reads_are_local_and_polling_stops_when_idle(site, shared):
    writer, reader = site.open(), site.open(shared=shared)

    def sent():
        metrics = wait_until(reader._backend.monitor.metrics)  # empty while the holder is stalled
        return next(one.value for one in metrics if one.name == "postgresql_statements_total")

    def sends_nothing_during(call):
        before = sent()
        call()
        return sent() == before

    writer["key"] = b"old"
    assert reader["key"] == b"old"
    writer["key"] = b"new"
    written, before, reads = time.monotonic(), sent(), 0
    while (began := time.monotonic()) < written + 1:
        assert reader.get("key", max_age=0.2) == b"new" or began < written + 0.2
        reads += 1
        time.sleep(0.001)
    fast_enough(sent() - before < 25 < reads, "polls came too late")
    wait_until(lambda: sends_nothing_during(lambda: [reader.get("key", max_age=0.2) for _ in range(25)]))
    wait_until(lambda: sends_nothing_during(lambda: time.sleep(0.5)), "the polls end")


@pytest.mark.parametrize("shared", [False, True])
def test_reads_under_a_leased_prefix_are_served_from_memory(site, shared):
    network, writer = site.network(), site.open()
    writer["flags/a"] = b"1"
    reader = site.open(network, read_mostly=["flags/"], shared=shared)

    def reads_without_the_server():
        network.point(site.server.port)
        await_lease(reader, "flags/a")
        reader.get("elsewhere")
        network.point()
        assert reader.get("flags/a", timeout=0.01) == b"1"
        assert reader.get_many(["flags/a", "flags/b"], timeout=0.01) == [b"1", None]
        assert reader.exists("flags/a", timeout=0.01)
        assert reader.json.get("flags/a", timeout=0.01) == 1
        assert list(reader.items("flags/", timeout=0.01)) == [(b"flags/a", b"1")]
        assert asyncio.run(reader.aio.get("flags/a", timeout=0.01)) == b"1"
        return True

    wait_until(reads_without_the_server, ignoring=Timeout)  # retry if the lease expired first
    for read in (reader.get, lambda key, **limit: reader.get_many(["flags/a", key], **limit), reader.items):
        with pytest.raises(Timeout):
            read("flags", timeout=0.01)


@pytest.mark.speed
def test_only_the_first_write_to_a_leased_prefix_waits_for_lease_expiry(site, monkeypatch):
    writer, reader = site.open(), site.open(read_mostly=["flags/"])
    await_lease(reader, "flags/a")
    with monkeypatch.context() as patch:
        patch.setattr("tenure._postgresql.leases.Leases.closes_in_s", lambda *_: ENDLESS_S)
        writer["other"] = b""
        began = time.monotonic()
        await_timeout("read_mostly", writer.set, "flags/never", b"", may_be_sent=True)
    writer["flags/a"] = b"1"
    assert time.monotonic() - began > 1.1
    took_less(timed(writer.set, "flags/a", b"2"), 0.5)
    assert reader.get_many(["flags/a", "flags/never"]) == [b"2", None]


def test_prefix_is_not_leased_while_it_contains_a_key_with_a_ttl(site):
    store = site.open(read_mostly=["flags/"])
    store.set("flags/brief", b"", ex=2.5)

    def is_gone():
        was_leased = store._backend.prefix_leases.covers(b"flags/")
        found = store.get("flags/brief")
        assert found is None or not was_leased
        return found is None

    wait_until(is_gone)
    await_lease(store, "flags/brief")


def test_watchers_and_settings_see_writes_from_other_instances(site):
    import dataclasses

    @dataclasses.dataclass
    class Flags:
        size: int = 0

    writer, reader = site.open(), site.open()
    flags = reader.settings("flags/", Flags)
    with reader.watch("flags/") as watch:
        writer.json["flags/size"] = 3
        assert next(iter(watch)).value == b"3"
    wait_until(lambda: flags.size == 3)


@pytest.mark.long
def test_values_up_to_the_size_limit_are_accepted_and_larger_ones_rejected(site):
    one, other = site.open(), site.open()
    large = os.urandom(32 << 20)
    one.set("large", large, timeout=HANG_S)
    assert other.get("large", timeout=HANG_S) == large
    for refused in (lambda: other.append("large", b"!"), lambda: other.set("larger", large + bytes(1 << 20))):
        with pytest.raises(TooLarge):
            refused()
    one.close()
    assert site.open().get("large", timeout=HANG_S) == large
    site.sql("DROP SCHEMA @ CASCADE")


def test_forked_child_gets_its_own_instance(site):
    worker = site.worker()
    fork = """
store["before"] = b"1"
if (child := os.fork()) == 0:
    os._exit(store.increment("before", 40) + int(store.get("before", max_age=60) == b"41"))
os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), store["before"], store._backend.instance.tables.session.connections
"""
    assert worker.do(fork) == (42, b"41", 1)


def test_close_fails_pending_calls_and_disconnects(site):
    holder = site.open()
    store = tenure.open(f"{site.url()}&application_name={site.name}", config=STABLE)
    errors = []

    def wait():
        with pytest.raises(tenure.TenureError) as raised:
            store.lock("door").acquire()
        errors.append(raised.value)

    with holder.lock("door", ttl=ENDLESS_S):
        (waiter := threading.Thread(target=wait)).start()
        wait_until(lambda: site.count("posts"))
        store.close()
        waiter.join()
    assert "closed" in str(errors[0])
    with pytest.raises(Closed):
        store.get("key", max_age=60)
    wait_until(lambda: not site.sql("SELECT FROM pg_stat_activity WHERE application_name = %s", site.name))


def test_connection_factory_is_called_for_each_connection(site):
    import psycopg

    network, made = site.network(), []
    with tenure.open(lambda: made.append(1) or psycopg.connect(network.url), name=site.name, config=STABLE) as store:
        store["key"] = b"1"
        network.point(site.server.port)
        assert store.increment("key") == 2
        assert len(made) == connections(store) == 2
    with pytest.raises(InvalidArgument, match="pass a URL"):
        tenure.open(lambda: None, shared=True)


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        ({"read_mostly": "flags/"}, "expected a list"),
        ({"read_mostly": ["ten"]}, "overlaps"),
        ({"read_mostly": [""]}, "overlaps"),
        ({"read_mostly": [f"p{number}/" for number in range(65)]}, "at most 64"),
        ({"name": 'x"; DROP SCHEMA public; --'}, "letters, digits"),
        ({"failover_pause_s": -1}, "failover_pause_s"),
    ],
)
def test_invalid_arguments_are_rejected_before_connecting(arguments, complaint):
    pytest.importorskip("psycopg", exc_type=ImportError)
    with pytest.raises(InvalidArgument, match=complaint):
        tenure.open("postgresql:///app?host=/no/such/folder", **arguments)


def test_rate_limit_reset_reaches_an_instance_that_cached_the_rejection(site):
    one, other = site.open(), site.open()
    wait_until(lambda: not one.limit("login", 3, per=3600))
    other.reset_limit("login", per=3600)
    wait_until(lambda: one.limit("login", 3, per=3600))


def serve_tls(server, folder):
    issued = Authority(folder).issue()
    for source, name in ((issued.certificate, "server.crt"), (issued.key, "server.key")):
        shutil.copy(source, server.data / name)
        os.chown(server.data / name, server.data.stat().st_uid, -1)
        (server.data / name).chmod(0o600)
    server.set("ssl", "on")
    wait_until(lambda: server.sql("SHOW ssl") == [("on",)])


def test_a_keeper_checks_the_certificate_against_a_relative_pgsslrootcert(own_site, tmp_path, monkeypatch):
    """With `sslmode=require`, libpq checks the certificate only if it finds that file."""
    serve_tls(own_site.server, tmp_path)
    (other := tmp_path / "other").mkdir()
    Authority(other)
    monkeypatch.setenv("PGSSLROOTCERT", "authority.crt")
    url = own_site.server.url.replace("sslmode=disable", "sslmode=require")
    monkeypatch.chdir(tmp_path)
    trusting = own_site.open(url, shared=True, keeper=True)
    try:
        assert trusting.increment("count", timeout=HANG_S) == 1
        monkeypatch.chdir(other)
        with pytest.raises(tenure.TenureError, match="certificate verify failed"):
            own_site.open(url, shared=True, keeper=True).increment("count", timeout=SHORT_S)
    finally:
        for keeper in keepers(trusting._backend._link.directory.path):
            os.kill(keeper, signal.SIGTERM)  # otherwise it waits for more workers


def test_relative_sslrootcert_is_found_when_reconnecting_after_chdir(own_site, tmp_path, monkeypatch):
    serve_tls(server := own_site.server, tmp_path)
    monkeypatch.chdir(tmp_path)
    store = own_site.open(server.url.replace("sslmode=disable", "sslmode=verify-full&sslrootcert=authority.crt"))
    monkeypatch.chdir("/")
    own_site.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_ssl WHERE ssl")
    assert store.increment("count", timeout=HANG_S) == 1


@pytest.mark.parametrize("shared", [False, True])
def test_tls_works_with_sslmode_verify_full(own_site, tmp_path, monkeypatch, shared):
    serve_tls(server := own_site.server, tmp_path)
    monkeypatch.chdir(tmp_path)
    url = server.url.replace("sslmode=disable", "sslmode=verify-full&sslrootcert=authority.crt")
    store, large = own_site.open(url, shared=shared), os.urandom(5 << 20)
    store.set("large", large, timeout=HANG_S)
    assert own_site.open(url).get("large", timeout=HANG_S) == large
    wait_until(lambda: own_site.sql("SELECT count(*) FROM pg_stat_ssl WHERE ssl") == [(2,)])
