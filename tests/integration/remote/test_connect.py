"""The store API through `tenure.connect`, over real sockets and across member failures."""

import asyncio
import contextlib
import math
import pickle
import signal
import socket
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
from tests.harness.certificates import Authority
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_port
from tests.harness.store_calls import counting, fails_with
from tests.harness.timing import SHORT_PROMISES, STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure import admin
from tenure._api.sessions import Session
from tenure._process import clock
from tenure._remote import attempts
from tenure._remote import backend as remote
from tenure._remote.connection import Connection
from tenure.admin.client import ask_status
from tenure.errors import (
    Closed,
    CredentialsError,
    InvalidArgument,
    OutcomeUnknown,
    ProtocolError,
    Timeout,
    Unauthorized,
)


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(3, redis=True) as running:
        yield running


def addresses(cluster):
    return ",".join(engine.redis_address for engine in cluster.engines.values())


@pytest.fixture
def kv(cluster):
    cluster.leader.delete(*(key for key, _ in cluster.leader.items()))
    with tenure.connect(addresses(cluster), timeout=HANG_S) as connected:
        yield connected


def gives_up(*_):
    raise TimeoutError("timed out")  # mimics a socket timeout


def raises_deeper(number, frame):
    int("timed out")


@pytest.mark.parametrize(("handler", "kind"), [(gives_up, TimeoutError), (raises_deeper, ValueError)])
def test_signal_handler_exception_interrupts_a_blocked_call(cluster, kv, handler, kind):
    def interrupt():
        wait_until(lambda: cluster.leader.engine.status().counters["waiting"])
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    wait_until(lambda: not cluster.leader.engine.status().counters["waiting"])
    alarm = threading.Thread(target=interrupt)
    before = signal.signal(signal.SIGUSR1, handler)
    try:
        with cluster.leader.lock("job", ttl=1000):
            alarm.start()
            with pytest.raises(kind, match="timed out") as caught, kv.lock("job", timeout=HANG_S):
                pass
    finally:
        alarm.join()
        signal.signal(signal.SIGUSR1, before)
    assert type(caught.value) is kind
    with kv.lock("job", timeout=HANG_S):  # the waiter was dequeued and the connection still works
        assert kv.increment("after") == 1


def test_remote_listings_are_complete_and_snapshots_keep_their_state(kv):
    kv.set_many({f"n/{number:04}": b"%d" % number for number in range(2500)})
    listing = list(kv.items("n/"))
    assert listing == [(b"n/%04d" % number, b"%d" % number) for number in range(2500)]
    assert list(kv.items("n/", reverse=True)) == listing[::-1]
    assert list(kv.items("n/", start="n/0007", limit=3)) == listing[7:10]
    with kv.snapshot() as then:
        assert then["n/0001"] == b"1"
        kv.set("other", b"")
        assert then["n/0002"] == b"2"
        kv.set_many({"n/0001": b"changed", "n/0003": b"changed"})
        assert then["n/0003"] == b"3"


def test_concurrent_remote_and_local_transactions_are_atomic(cluster, kv):
    kv.set_many({"a": b"100", "b": b"100"})

    def transfer(transaction):
        moved = min(int(transaction["a"]), 7)
        transaction["a"] = b"%d" % (int(transaction["a"]) - moved)
        transaction["b"] = b"%d" % (int(transaction["b"]) + moved)
        return sum(int(value) for _, value in transaction.items())

    with ThreadPoolExecutor(6) as pool:
        stores = [kv, *cluster.stores.values()]
        assert set(pool.map(lambda number: stores[number % 4].run(transfer), range(40))) == {200}
    assert kv.get_many(["a", "b"]) == [b"0", b"200"]


def test_remote_and_local_lock_holders_exclude_each_other(cluster, kv):
    held = []

    def work(number):
        store = kv if number % 2 else cluster.leader
        with store.lock("nightly", timeout=HANG_S) as lock:
            held.append(lock.token)
            time.sleep(0.002)

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(work, range(24)))
    assert held == sorted(set(held))
    with kv.lock("nightly"):
        for store in (kv, cluster.leader):
            with pytest.raises(Timeout), store.lock("nightly", timeout=0.1):
                pass


def test_lock_can_be_the_first_call_on_a_connection(cluster):
    with tenure.connect(addresses(cluster), timeout=HANG_S) as first, first.lock("nightly") as lock:
        assert lock.token


def test_increments_apply_exactly_once_across_leader_crashes():
    with (
        LocalCluster(3, redis=True, config=SHORT_PROMISES) as cluster,
        tenure.connect(addresses(cluster), timeout=HANG_S) as kv,
        counting(kv, 6) as wait_for,
    ):
        for _ in range(2):
            wait_for(200)
            cluster.kill(cluster.leader_id())
            cluster.elect()
            cluster.start_all()
        wait_for(200)


def test_asyncio_api_works_remotely(kv):
    async def use():
        aio = kv.aio
        await aio.set("n", b"0")

        def add(transaction):
            transaction["n"] = b"%d" % (int(transaction["n"]) + 1)

        await asyncio.gather(*(aio.run(add) for _ in range(20)))
        assert await aio.increment("n") == 21
        assert await aio.get("n") == b"21"
        assert [pair async for pair in aio.items()] == [(b"n", b"21")]
        async with aio.lock("nightly") as lock:
            assert lock.token

    asyncio.run(use())


@contextlib.contextmanager
def without_leader(requests):
    """Yield the address of a fake member that disconnects on the first request and then reports no leader.

    Records each request in `requests`.
    """
    over = threading.Event()

    def serve(listener):
        while not over.is_set():
            with contextlib.suppress(OSError), listener.accept()[0] as client:
                client.settimeout(HANG_S)
                while request := client.recv(1 << 16):
                    if b"HELLO" in request:
                        client.sendall(b"%0\r\n")
                        continue
                    requests.append(request)
                    if len(requests) == 1:
                        break
                    client.sendall(b"-CLUSTERDOWN no leader is known here now: the command was not executed\r\n")

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        serving = pool.submit(serve, listener)
        try:
            yield f"127.0.0.1:{listener.getsockname()[1]}"
        finally:
            over.set()
            listener.shutdown(socket.SHUT_RDWR)
            serving.result()


def test_unanswered_write_raises_outcome_unknown_even_if_retries_are_rejected():
    def outcome_once_sent():
        """Return the error type, or a false value if nothing was sent."""
        with pytest.raises((Timeout, OutcomeUnknown)) as caught:
            kv.increment("n")
        return (caught.type is OutcomeUnknown or requests) and caught.type

    requests = []
    with without_leader(requests) as address, tenure.connect(address, timeout=0.5) as kv:
        assert wait_until(outcome_once_sent) is OutcomeUnknown
        fails_with(Timeout, lambda: kv.increment("n"), unless_late=OutcomeUnknown)  # no disconnect this time


def test_write_is_not_retried_after_its_deduplication_record_may_have_expired(monkeypatch):
    """Simulates a 14-hour suspend while the write is in progress."""
    suspended, requests = [0.0], []
    for module in (remote, attempts):
        monkeypatch.setattr(module, "now_s", lambda: clock.now_s() + suspended[0])
    with (
        without_leader(requests) as address,
        tenure.connect(address, timeout=math.inf) as kv,
        ThreadPoolExecutor(1) as pool,
    ):
        asked = pool.submit(kv.increment, "n")
        wait_until(lambda: len(requests) > 2)
        assert not asked.done()
        suspended[0] = 50_000.0
        with pytest.raises(OutcomeUnknown):
            asked.result(HANG_S)


def test_cloned_clients_never_receive_each_others_results(cluster, kv):
    """Simulates a cloned machine, where two clients unknowingly share a session."""
    with tenure.connect(addresses(cluster), timeout=HANG_S) as copy:
        copy._backend._own.get().session = Session()
        copy._backend._own.get().session._id = kv._backend._own.get().session._id
        assert kv.set_if_absent("invoice", b"mine")
        assert not copy.set_if_absent("invoice", b"copy's")
        for number in range(1, 6):
            assert kv.increment("a") == copy.increment("b") == number


def test_pickling_a_store_raises_and_suggests_connect(cluster, kv):
    for store in (kv, kv.aio, cluster.leader, cluster.leader.aio):
        with pytest.raises(TypeError, match=r"tenure\.connect"):
            pickle.dumps(store)


def test_connect_reports_unreachable_members_wrong_passwords_and_invalid_addresses(tmp_path):
    with tenure.connect(f"127.0.0.1:{free_port()}", timeout=0.3) as kv, pytest.raises(Timeout):
        kv.get("k")
    with tenure.open(tmp_path / "data", redis="127.0.0.1:0", redis_password="right", config=STABLE) as store:
        address = store.engine.redis_address
        for password in (None, "wrong"):
            with tenure.connect(address, password=password, timeout=HANG_S) as kv, pytest.raises(Unauthorized):
                kv.get("k")
        with tenure.connect(address, password="right", timeout=HANG_S) as kv:
            kv["k"] = b"v"
            assert store["k"] == b"v"
        with pytest.raises(Closed):
            kv.get("k")
    for none in ("nowhere", "", "0.0.0.0:7121"):
        with pytest.raises(InvalidArgument, match="address"):
            tenure.connect(none, timeout=HANG_S)


def test_connect_verifies_the_server_certificate(tmp_path):
    authority = Authority(tmp_path / "authority")
    shown = authority.issue()
    config = replace(STABLE, certificate_file=shown.certificate, key_file=shown.key)
    with tenure.open(tmp_path / "data", redis="127.0.0.1:0", config=config) as store:
        address = store.engine.redis_address
        with tenure.connect(
            address, tls=ssl.create_default_context(cafile=authority.certificate), timeout=HANG_S
        ) as kv:
            assert kv.increment("n") == 1
        with (
            tenure.connect(address, tls=ssl.create_default_context(), timeout=HANG_S) as kv,
            pytest.raises(CredentialsError),
        ):
            kv.get("n")


def test_connecting_to_the_wrong_port_suggests_the_right_one(tmp_path):
    with tenure.open(tmp_path / "data", redis="127.0.0.1:0", config=STABLE) as store, admin.serve(store) as server:
        for port in (store.engine.port, server.port):
            with pytest.raises(ConnectionError, match="that this is its `redis` address"):
                Connection(("127.0.0.1", port), None, None, HANG_S)
        with pytest.raises(ProtocolError, match="use a member's `admin` address"):
            ask_status(store.engine.redis_address, timeout=HANG_S)


@pytest.mark.parametrize(
    "wrong", [{"password": b"word"}, {"addresses": [("127.0.0.1", 1)]}, {"addresses": b"a:1"}, {"addresses": 1}]
)
def test_non_string_password_or_address_is_rejected(wrong):
    with pytest.raises(InvalidArgument, match=f"^{next(iter(wrong))}: expected a string"):
        tenure.connect(**{"addresses": "127.0.0.1:1"} | wrong)
