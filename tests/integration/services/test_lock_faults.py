"""Locks honor their TTL and timeout despite frozen processes, outages, failovers and descriptor exhaustion."""

import asyncio
import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.postgresql_server import new_store
from tests.harness.product_timeouts import ENDLESS_S, LENGTHEN
from tests.harness.proxy import port_of
from tests.harness.resp_proxy import RespProxy
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until, wait_until_async
from tests.integration.sharing.workers import Worker

import tenure
from tenure._api.codec import locks
from tenure._api.retries import mark_as_retry
from tenure._process import clock
from tenure._services import calls
from tenure._services.locks import acquisitions, renewals
from tenure.errors import LockHeld, OutcomeUnknown, Timeout

from .programs import run_program

both_faces = pytest.mark.parametrize("is_async", [False, True])

WAITERS = 25
QUEUE_UP = f"""
{LENGTHEN}
entered = []
async def request():
    async with store.aio.lock("till", ttl=0.5):
        entered.append(1)
async def serve():
    tasks = [asyncio.create_task(request()) for _ in range({WAITERS})]
    await asyncio.sleep(0)
    with contextlib.suppress(tenure.errors.LockHeld):
        await store.aio.lock("till", timeout=0).acquire()  # it follows the others on their connection
    queued.set()
    await asyncio.gather(*tasks)
import contextlib
queued = threading.Event()
(thread := threading.Thread(target=lambda: asyncio.run(serve()), daemon=True)).start()
queued.wait()
"""


def hold(store, is_async, inside, **options):
    """Call `inside(lock)` while holding a lock, and return its result."""

    async def hold_async():
        async with store.aio.lock("till", **options) as lock:
            return inside(lock)

    if is_async:
        return asyncio.run(hold_async())
    with store.lock("till", **options) as lock:
        return inside(lock)


@contextlib.contextmanager
def changed_requests(store, change):
    """Pass each request of the store through `change`, which may also raise."""
    backend = store._backend
    send, send_async = backend.send, backend.send_async

    async def changed_async(request, timeout_s):
        return await send_async(change(request), timeout_s)

    backend.send, backend.send_async = lambda request, timeout_s: send(change(request), timeout_s), changed_async
    try:
        yield
    finally:
        del backend.send, backend.send_async


@pytest.fixture
def proxy(cluster):
    with RespProxy(port_of(cluster.leader.engine.redis_address)) as made:
        yield made


@pytest.mark.parametrize("way", ["shared", "connect", "postgresql", "shared postgresql"])
def test_lock_is_not_granted_to_every_waiter_of_a_frozen_process(tmp_path, way):
    where, shared = new_store() if "postgresql" in way else tmp_path, "shared" in way
    options = {"redis": "127.0.0.1:0"} if way == "connect" else {}
    with tenure.open(where, shared=shared, config=STABLE, **options) as store, Worker(where) as worker:
        opening = f"connect({store.engine.redis_address!r})" if options else f"open(directory, shared={shared})"
        # On PostgreSQL, a process's first lock advances the version to the current time, so take one now.
        assert worker.do(f"store = tenure.{opening}\nwith store.lock('other', timeout={HANG_S}): pass\nTrue") is True
        with store.lock("till", ttl=ENDLESS_S) as first:
            assert worker.do(QUEUE_UP)
            worker.freeze()
        try:
            for _ in range(2):
                with store.lock("till", timeout=HANG_S) as last:
                    pass
        finally:
            worker.resume()
        assert last.token - first.token < WAITERS  # each grant increases the token
        assert worker.do("thread.join(); len(entered)") == WAITERS


@pytest.mark.parametrize("is_repeated", [False, True])
def test_lock_expiry_dequeues_only_retryable_waiters_from_the_same_process(tmp_path, is_repeated):
    def take(holder, note):
        return locks.encode(locks.ACQUIRE, b"till", holder, 3_600_000, locks.WAIT_FOREVER_MS, note)

    with tenure.open(tmp_path, config=STABLE) as store, ThreadPoolExecutor(3) as pool:
        send, answers = store._backend.send, []
        own = mark_as_retry(take(2, b"1@a\n")) if is_repeated else take(2, b"1@a\n")
        send(take(1, b"1@a\n"), HANG_S)
        for request in (own, take(3, b"1@a"), take(4, b"2@a\n")):
            answers.append(pool.submit(send, request, HANG_S))
            wait_until(lambda: store.engine.status().counters["waiting"] == len(answers))
        send(locks.encode(locks.RENEW, b"till", 1, 1), HANG_S)
        assert answers[0].result() == acquisitions.DISMISSED_ANSWER
        assert locks.decode(answers[1].result())
        if is_repeated:
            assert send(own, HANG_S) == acquisitions.DISMISSED_ANSWER
        send(locks.encode(locks.RELEASE, b"till", 3), HANG_S)
        assert locks.decode(answers[2].result())


@both_faces
def test_lock_wait_still_times_out_after_a_leader_change(store, is_async):
    def begin_anew(request):
        if locks.kind_of(request) != locks.ACQUIRE or first:
            return request
        first.append(request)
        acquisition = next(one for one in own_acquisitions() if one.holder != int(held.holder, 16))
        return acquisition.request(locks.ACQUIRE, locks.WAIT_FOREVER_MS)

    def own_acquisitions():
        return [one for one in dict(renewals.renewals().acquisitions) if one.options.backend is store._backend]

    first = []
    wait_until(lambda: not own_acquisitions(), "earlier tests have released their locks")
    with store.lock("till", ttl=ENDLESS_S) as held, ThreadPoolExecutor(1) as pool, changed_requests(store, begin_anew):
        error = pool.submit(hold, store, is_async, bool, timeout=0.6).exception(HANG_S)
    assert type(error) is LockHeld
    assert hold(store, is_async, bool, timeout=HANG_S)


@both_faces
def test_time_spent_waiting_is_not_deducted_from_the_ttl(store, is_async, monkeypatch):
    def wait_long(request):
        waited[0] += 2000 * (locks.kind_of(request) == locks.ACQUIRE)
        return request

    waited = [0]
    monkeypatch.setattr(acquisitions, "now_s", lambda: clock.now_s() + waited[0])
    with changed_requests(store, wait_long):
        left_s = hold(store, is_async, lambda lock: lock.lost.acquisition.valid_until - acquisitions.now_s(), ttl=3600)
    assert 2800 - HANG_S < left_s <= 2800


@both_faces
def test_deduplicated_reply_is_not_mistaken_for_a_renewal(store, is_async, monkeypatch):
    """The leader returns the same token for every retry, even after another client has acquired the lock."""

    def fail_over(request):
        kind = locks.kind_of(request)
        if kind == locks.ACQUIRE and not waited[0]:
            waited[0] = 2000
            return mark_as_retry(request)
        if kind == locks.RENEW and not tokens:
            send(locks.encode(locks.RELEASE, b"till", holder_in(request)), HANG_S)  # simulate expiry
            tokens.append(locks.decode(send(locks.encode(locks.ACQUIRE, b"till", 1, 1), HANG_S)))
            raise Timeout("there is no leader")
        return request

    def holder_in(request):
        return next(one.holder for one in dict(renewals.renewals().acquisitions) if one.request(locks.RENEW) == request)

    waited, tokens, send = [0], [], store._backend.send
    monkeypatch.setattr(acquisitions, "now_s", lambda: clock.now_s() + waited[0])
    with changed_requests(store, fail_over):
        assert hold(store, is_async, lambda lock: lock.token, ttl=3600) > tokens[0]


@both_faces
def test_lock_wait_raises_lock_held_error_even_if_last_reply_is_lost(store, is_async, monkeypatch):
    def answer_late(request):
        if locks.kind_of(request) == locks.ACQUIRE:
            waited[0] = 100
            raise OutcomeUnknown("the answer is on its way")
        return request

    waited = [0]
    monkeypatch.setattr(acquisitions, "now_s", lambda: clock.now_s() + waited[0])
    monkeypatch.setattr(acquisitions, "GRACE_S", HANG_S + 100)
    with store.lock("till", ttl=ENDLESS_S), ThreadPoolExecutor(1) as pool, changed_requests(store, answer_late):
        error = pool.submit(hold, store, is_async, bool, timeout=100).exception(HANG_S)
    assert type(error) is LockHeld


@both_faces
def test_with_block_exits_during_an_outage_and_releases_the_lock_later(cluster, proxy, is_async, monkeypatch):
    monkeypatch.setattr("tenure._services.locks.lock.LEAVING_S", 0.1)
    with tenure.connect(proxy.address, timeout=ENDLESS_S) as store:
        hold(store, is_async, lambda lock: proxy.point(), ttl=10 * ENDLESS_S)
        assert cluster.leader.lock("till").owner()
        proxy.point(port_of(cluster.leader.engine.redis_address))
        wait_until(lambda: not cluster.leader.lock("till").owner(), "the background thread releases it")


@pytest.mark.long
def test_close_releases_a_role_despite_transient_timeouts(tmp_path, monkeypatch):
    def fail_at_first(request):
        if not failures or time.monotonic() < failures[0] + 0.3:
            failures.append(time.monotonic())
            raise Timeout("the member is moving")
        return request

    failures = []
    monkeypatch.setattr(calls, "BLOCKS_S", 0.05)
    monkeypatch.setattr(renewals, "RELEASES_WAIT_S", HANG_S)
    with tenure.open(tmp_path, shared=True, config=STABLE) as other:
        store = tenure.open(tmp_path, shared=True, config=STABLE)
        store.elected("chief", ttl=ENDLESS_S).acquire()
        with changed_requests(store, fail_at_first):
            store.close()
        assert other.elected("chief").owner() is None


def test_close_honors_its_timeout_during_an_outage_and_logs_unreleased_roles(caplog, monkeypatch):
    monkeypatch.setattr(renewals, "RELEASES_WAIT_S", ENDLESS_S)
    with LocalCluster(1, redis=True) as cluster:
        store = tenure.connect(cluster.leader.engine.redis_address)
        store.elected("chief", ttl=ENDLESS_S).acquire()
    store.close(timeout=0.1)
    assert "the role 'chief' may stay held until its TTL expires" in caplog.text


def test_lock_request_delayed_past_close_does_not_acquire(cluster, proxy):
    async def give_up_and_close():
        async with tenure.connect(proxy.address, timeout=HANG_S) as store:
            store._backend.send_async = keep_first(store._backend.send_async)
            task = asyncio.create_task(store.aio.lock("till", ttl=ENDLESS_S).acquire())
            await wait_until_async(lambda: kept)
            task.cancel()

    def keep_first(send):
        async def sending(request, timeout_s):
            if not kept:
                kept.append(request)
                await asyncio.Event().wait()
            return await send(request, timeout_s)

        return sending

    kept = []
    asyncio.run(give_up_and_close())
    proxy.deliver([b"TENURE.TAKE", kept[0]])
    assert cluster.leader.lock("till").owner() is None


def test_lock_renewal_resumes_after_file_descriptor_exhaustion(addresses):
    program = """
        import contextlib, logging, resource
        from tenure._services.locks import acquisitions, renewals
        acquisitions.RENEWALS_PER_TTL, records = 6000, []
        logging.getLogger("tenure.background").addFilter(records.append)
        store.get("the connection is open"), renewals.renewals()
        resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
        files = []
        with contextlib.suppress(OSError):
            while True:
                files.append(os.dup(0))
        with store.lock("till", ttl=600) as lock:
            until = lock.lost.acquisition.valid_until
            while not records:
                time.sleep(0.01)
            for one in files:
                os.close(one)
            while lock.lost.acquisition.valid_until == until:
                time.sleep(0.01)
        print(records[0].getMessage())
    """
    assert "is waiting for a free file descriptor" in run_program(addresses, program)


@both_faces
def test_semaphore_times_out_during_file_descriptor_exhaustion(cluster, addresses, is_async):
    program = f"""
        import asyncio, contextlib, resource
        from tenure._services.locks import renewals
        async def request():
            store.get("the connection is open"), await store.aio.get("this one too"), renewals.renewals()
            resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
            with contextlib.suppress(OSError):
                while True:
                    os.dup(0)
            try:
                if {is_async}:
                    await store.aio.semaphore("desks", 1, timeout=3).acquire()
                else:
                    store.semaphore("desks", 1, timeout=3).acquire()
            except tenure.errors.Timeout as error:
                print(error, flush=True)
            os._exit(0)
        asyncio.run(request())
    """
    with cluster.leader.semaphore("desks", 1, ttl=600):
        assert "the semaphore 'desks' is full" in run_program(addresses, program)


def test_an_exit_on_the_background_thread_releases_roles(cluster, addresses):
    program = """
        from tenure._process import background, exit_hooks
        import threading
        (thread := threading.Thread(target=store.elected("chief", ttl=600).acquire)).start()
        thread.join()
        background.background().post(lambda: (exit_hooks.finish(), os._exit(0)))
        time.sleep(600)
    """
    run_program(addresses, program)
    assert cluster.leader.elected("chief").owner() is None


def test_internal_threads_block_shutdown_signals_under_uwsgi(addresses):
    program = """
        import signal, sys, types
        sys.modules["uwsgi"] = types.SimpleNamespace(worker_id=lambda: 1)
        from tenure._process.background import background
        def takes_them():
            return not {signal.SIGHUP, signal.SIGTERM} & signal.pthread_sigmask(signal.SIG_BLOCK, ())
        async def ask():
            return takes_them(), await background().aside(takes_them), await background().hosted("job", takes_them)
        print(*background().run(ask), takes_them())
    """
    assert run_program(addresses, program).split() == ["False", "False", "True", "True"]
