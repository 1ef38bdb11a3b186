"""Key reads through the C interface: when they are served from memory and when they return ASK."""

import gc
import os
import signal
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
import redis
from tests.harness.lagging import Lag
from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.postgresql_server import new_store
from tests.harness.proxy import port_of
from tests.harness.speed import fast_enough
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, collect_garbage, wait_until
from tests.harness.wire import Wire
from tests.integration.engine.ledger import Ledger
from tests.integration.sharing.workers import OPEN, Worker, keepers

import tenure
from tenure._dev import file_faults
from tenure._store import transaction
from tenure._wire import two_phase_commit
from tenure.coordinator import Coordinator
from tenure.engine import State
from tenure.errors import Closed, InvalidArgument, OutcomeUnknown

FOR_EVER = 1e6
SLOW_CLOCKS = {"acpi_pm", "hpet", "jiffies", "xen"}


def answer(guest, reader, key, max_age=0):
    """Retry until a read is served from memory. A lease can lapse briefly on a busy machine."""
    return wait_until(lambda: [] if (found := reader.get(key, max_age)) == guest.ASK else [found])[0]


def mapped_stores():
    """Return the inodes of the memfd files mapped by this process."""
    return {line.split()[4] for line in Path("/proc/self/maps").read_text().splitlines() if "memfd:tenure" in line}


@contextmanager
def reading_threads(reader, capacity, max_age=0):
    """Read `counter` on two threads during the block, and check that no value is torn or goes backwards."""
    with ThreadPoolExecutor(2) as pool:
        threads = [pool.submit(reader.read_counter, capacity, max_age) for _ in range(2)]
        try:
            yield
        finally:
            reader.stop()
    answered, wrong = map(sum, zip(*(thread.result() for thread in threads), strict=True))
    assert wrong == 0
    assert answered > 0


def count(store, numbers, size):
    for number in numbers:
        store.set("counter", struct.pack("q", number) * (size // 8), timeout=40)


@pytest.fixture
def holder(tmp_path):
    with Worker(tmp_path) as worker:
        try:
            worker.do(OPEN)
            yield worker
        finally:
            worker.kill()
    wait_until(lambda: not keepers(tmp_path))


@pytest.fixture
def attached(holder, tmp_path):
    with tenure.open(tmp_path, shared=True) as store:
        yield store


@pytest.fixture
def own(tmp_path):
    with tenure.open(tmp_path, redis="127.0.0.1:0", config=STABLE) as store:
        yield store


@pytest.fixture
def holding(tmp_path):
    with tenure.open(tmp_path, shared=True) as store:
        yield store


@pytest.fixture(params=["own", "holding", "attached"])
def store(request):
    return request.getfixturevalue(request.param)


def test_a_handle_reads_what_was_written(guest, store):
    values = {b"greeting": b"hello", b"empty": b"", b"": b"no key", b"\0\xff": b"binary", b"large": os.urandom(1 << 20)}
    reader = guest.Reader(store)
    store.set_many(values)
    assert {key: answer(guest, reader, key) for key in values} == values
    assert wait_until(lambda: reader.read() > 0)
    assert reader.applied_index() > 0
    del store["greeting"]
    assert answer(guest, reader, b"greeting") == guest.MISSING


def test_engines_and_coordinators_are_accepted(guest, own):
    own["key"] = b"value"
    for source in (own.engine, own.coordinator, own.coordinator.kv, own.coordinator.fence):
        assert answer(guest, guest.Reader(source), b"key") == b"value"


def test_shared_store_engine_is_accepted(guest, attached):
    attached["key"] = b"value"
    assert answer(guest, guest.Reader(attached.engine), b"key") == b"value"


def test_each_group_has_its_own_keys(guest):
    with LocalCluster(1, groups=2) as cluster:
        first, second = cluster.engines[1].groups
        Coordinator(second, close_engine=False).kv.set("key", b"second")
        assert answer(guest, guest.Reader(second), b"key") == b"second"
        assert answer(guest, guest.Reader(first), b"key") == guest.MISSING


def test_claimed_key_returns_ask_status(guest):
    with LocalCluster(1, groups=2) as cluster:
        engine, id = cluster.engines[1], bytes(two_phase_commit.ID_BYTES)
        part = transaction.encode(0, 0, {}, [], {b"key": (b"new", 0)})
        engine.propose(two_phase_commit.encode(two_phase_commit.PREPARE, id, 1, 0, 10**9, tail=part))
        reader = guest.Reader(engine)
        assert answer(guest, reader, b"other") == guest.MISSING
        assert reader.get(b"key") == reader.get(b"key", 10**12) == guest.ASK
        engine.propose(two_phase_commit.encode(two_phase_commit.FINISH, id, 1))
        assert answer(guest, reader, b"key") == b"new"


def test_custom_state_machine_supports_lease_checks_but_not_key_reads(guest):
    with LocalCluster(1, machine=Ledger) as cluster:
        reader = guest.Reader(cluster.engines[1])
        assert wait_until(lambda: reader.read() > 0)
        assert reader.get(b"key") == guest.ASK


def test_remote_store_handle_never_serves_local_reads(guest, own):
    own["key"] = b"value"
    with tenure.connect(own.engine.redis_address, timeout=HANG_S) as connection:
        reader = guest.Reader(connection)
        assert connection["key"] == b"value"
        assert reader.get(b"key", FOR_EVER) == reader.read() == guest.ASK


def test_too_small_buffer_is_not_modified(guest, own):
    own["key"] = b"12345"
    reader, small, exact = guest.Reader(own), bytearray(4), bytearray(5)
    wait_until(lambda: reader.get_into(b"key", small) == reader.get_into(b"key", exact) == 5)
    assert (small, exact) == (bytes(4), b"12345")


def test_wrong_type_or_negative_max_age_returns_ask_status(guest, own):
    host, _, port = own.engine.redis_address.rpartition(":")
    with redis.Redis(host, int(port)) as client:
        client.sadd("set", "element")
    reader = guest.Reader(own)
    assert answer(guest, reader, b"other") == guest.MISSING
    assert reader.get(b"set") == reader.get(b"other", -1) == guest.ASK
    with pytest.raises(InvalidArgument):
        own.get("set")


def test_expired_key_is_not_returned(guest, store):
    reader = guest.Reader(store)
    store.set("lasting", b"value", ex=3600)
    store.set("brief", b"value", px=20)
    time.sleep(0.025)
    assert reader.get(b"brief") in (guest.ASK, guest.MISSING)
    assert store.get("brief") is None
    assert answer(guest, reader, b"brief") == guest.MISSING
    assert answer(guest, reader, b"lasting") == b"value"


def test_follower_serves_reads_only_within_max_age(guest):
    with LocalCluster(3) as cluster:
        follower = cluster.followers[0]
        follower["key"] = b"value"
        reader = guest.Reader(follower)
        assert answer(guest, reader, b"key", 30) == b"value"
        for id, store in list(cluster.stores.items()):
            if store is not follower:
                cluster.stop(id, graceful=False)
        assert reader.get(b"key") == guest.ASK
        time.sleep(0.3)
        assert reader.get(b"key") == reader.get(b"key", 0.2) == reader.read() == guest.ASK
        assert reader.get(b"key", FOR_EVER) == b"value"


def test_read_with_max_age_does_not_miss_a_redis_write_through_the_same_follower(guest):
    with Network() as network:
        lag = Lag(network, 1, 2)
        with LocalCluster(3, redis=True, network=network) as cluster:
            follower = cluster.stores[2]
            assert follower.get("key") is None
            reader = guest.Reader(follower)
            with Wire(port_of(follower.engine.redis_address)).confirmed() as wire, lag.without_entries():
                wire.call("SET", "key", "value")
                assert reader.get(b"key", FOR_EVER) == guest.ASK
            assert answer(guest, reader, b"key", FOR_EVER) == b"value"


def test_follower_serves_reads_while_it_has_a_grant(guest):
    with LocalCluster(3, config=replace(STABLE, reads="everywhere", promise_s=0.5)) as cluster:
        follower = cluster.followers[0]
        cluster.leader["key"] = b"value"
        reader = guest.Reader(follower)
        assert reader.get(b"key") == reader.read_locally() == guest.ASK
        wait_until(lambda: follower["key"] and reader.get(b"key") == b"value" and reader.read_locally() > 0)
        assert (reader.read(), reader.lease_remaining_ns()) == (guest.ASK, 0)
        for id, store in list(cluster.stores.items()):
            if store is not follower:
                cluster.stop(id, graceful=False)
        time.sleep(0.5)  # grants expire within `promise_s`
        assert reader.get(b"key") == reader.read_locally() == guest.ASK


def test_deposed_leader_serves_no_local_reads(guest):
    with LocalCluster(3) as cluster:
        leader, successor = cluster.leader, cluster.followers[0]
        leader["key"] = b"old"
        reader = guest.Reader(leader)
        assert answer(guest, reader, b"key") == b"old"
        leader.engine.transfer_leadership(successor.engine.member_id)
        assert reader.get(b"key") == guest.ASK
        assert reader.lease_remaining_ns() == 0


def test_handle_serves_no_reads_after_close(guest, store):
    store["key"] = b"value"
    reader = guest.Reader(store)
    assert answer(guest, reader, b"key", FOR_EVER) == b"value"
    store.close()
    with pytest.raises(Closed):
        store.get("key")
    for one in (reader, guest.Reader(store), guest.Reader(store.engine)):
        assert one.get(b"key") == one.get(b"key", FOR_EVER) == one.read() == guest.ASK
        assert one.lease_remaining_ns() == 0


def test_closing_a_coordinator_does_not_invalidate_engine_handles(guest, own):
    own["key"] = b"value"
    coordinator = Coordinator(own.engine, close_engine=False)
    closed, of_its_keys = guest.Reader(coordinator), guest.Reader(coordinator.kv)
    coordinator.close()
    assert closed.get(b"key", FOR_EVER) == of_its_keys.get(b"key", FOR_EVER) == guest.ASK
    assert answer(guest, guest.Reader(own), b"key") == b"value"


@pytest.mark.parametrize("shared", [False, True])
def test_closing_a_store_during_reads_unmaps_its_memory(guest, tmp_path, shared):
    before, size = mapped_stores(), 1 << 20
    store = tenure.open(tmp_path, shared=shared)
    count(store, [1], size)
    reader = guest.Reader(store)
    with reading_threads(reader, size, FOR_EVER):
        count(store, range(2, 20), size)
        mapped = mapped_stores() - before
        assert mapped
        store.close()
        del store
        wait_until(lambda: gc.collect() >= 0 and mapped.isdisjoint(mapped_stores()))


def test_handle_works_again_after_a_takeover_and_one_python_read(guest, holder, attached):
    size = 1 << 16
    collect_garbage()
    count(attached, [1], size)
    reader, mapped = guest.Reader(attached), mapped_stores()
    with reading_threads(reader, size, FOR_EVER):
        count(attached, range(2, 50), size)
        assert reader.read_after_killing(holder.pid, b"counter") == (guest.ASK, guest.ASK, guest.ASK, 0)
        wait_until(lambda: len(mapped - mapped_stores()) >= 2)  # the store and the slot page get unmapped
        attached.set("key", b"new", timeout=40)
        assert attached.get("key", timeout=40) == b"new"
        assert answer(guest, reader, b"key") == b"new"
        count(attached, range(50, 100), size)


IN_A_CHILD = """
import guest
store = tenure.open(directory, shared={shared})
store["counter"] = bytes(1 << 20)
reader = guest.Reader(store)
threads = [threading.Thread(target=reader.read_counter, args=(1 << 20, 1e6)) for _ in range(2)]
for thread in threads:
    thread.start()

def child():
    assert reader.get(b"counter", 1e6) == reader.read() == guest.ASK
    if {shared}:
        assert store.get("counter", timeout=40) == bytes(1 << 20)
        while (found := reader.get(b"counter", 1e6)) == guest.ASK:
            time.sleep(0.01)
        assert found == bytes(1 << 20)
        store.close()
    assert reader.get(b"counter", 1e6) == guest.ASK

statuses = []
for _ in range(3):
    time.sleep(0.02)
    if (pid := os.fork()) == 0:
        try:
            signal.alarm(50)
            child()
            os._exit(0)
        finally:
            os._exit(1)
    statuses += [os.waitpid(pid, 0)[1], os.waitpid(reader.start_child_without_handlers(b"counter"), 0)[1]]
reader.stop()
statuses, reader.get(b"counter", 1e6) == bytes(1 << 20)
"""


def worker_with(guest, directory):
    worker = Worker(directory)
    worker.do(f"sys.path.append({str(Path(guest.__file__).parent)!r})")
    return worker


@pytest.mark.uninstrumented  # ThreadSanitizer cannot start threads after such a fork
@pytest.mark.parametrize("shared", [False, True])
def test_forked_child_serves_no_reads_and_ignores_parent_readers(guest, tmp_path, shared):
    with worker_with(guest, tmp_path) as worker:
        assert worker.do(IN_A_CHILD.format(shared=shared)) == ([0] * 6, True)


CLOSED_IN_MID_READ = """
import concurrent.futures, gc, guest
store = tenure.open(directory, shared={shared})
store["key"] = b"v" * 4000
reader = guest.Reader(store)
while reader.get(b"key", 1e6) == guest.ASK:
    time.sleep(0.01)
reading = concurrent.futures.ThreadPoolExecutor().submit(reader.get_slowly)
while not (reader.paused or reading.done()):
    time.sleep(0.001)
store.close()
was_paused = reader.paused
del store
gc.collect()
was_paused, reading.result() == b"v" * 4000
"""


@pytest.mark.uninstrumented  # sanitizers install their own SIGSEGV handler
@pytest.mark.parametrize("shared", [False, True])
def test_close_waits_for_a_read_in_progress(guest, tmp_path, shared):
    with worker_with(guest, tmp_path) as worker:
        assert worker.do(CLOSED_IN_MID_READ.format(shared=shared)) == (False, True)


@pytest.mark.uninstrumented  # a sanitizer makes system calls of its own
@pytest.mark.parametrize("max_age", [0, FOR_EVER])
def test_a_read_makes_no_system_call(guest, holder, tmp_path, max_age):
    if Path("/sys/devices/system/clocksource/clocksource0/current_clocksource").read_text().strip() in SLOW_CLOCKS:
        pytest.skip("this machine's clock is read by a system call")
    with worker_with(guest, tmp_path) as worker:
        worker.do(f"import guest; {OPEN}; store.set('key', b'value', ex=3600); store.get('key')")
        worker.order(f"guest.Reader(store).exit_after_reads_without_system_calls(b'key', {max_age})")
        status = worker.wait(60)
    if status == 2:
        pytest.skip("this kernel has no seccomp filters")
    assert status == 0, "it made a system call" if status == -signal.SIGSYS else status


@pytest.mark.speed
def test_reader_with_revoked_pin_never_returns_freed_data(guest, holding, tmp_path):
    """The reader is frozen mid-copy while the member reuses the value's memory."""
    size = 4 << 20
    exporter = holding._backend.link()._holder.tenant.exporter
    numbers = iter(range(1, 10_000))
    count(holding, [next(numbers)], size)
    with worker_with(guest, tmp_path) as worker:
        try:
            worker.do(f"import guest, concurrent.futures as f; {OPEN}; reader = guest.Reader(store)")
            worker.do(f"reading = f.ThreadPoolExecutor().submit(reader.read_counter, {size}, 1e6); None")
            time.sleep(0.5)  # let some reads complete
            for _ in range(100):
                time.sleep(0.03)
                worker.send_signal(signal.SIGSTOP)
                count(holding, [next(numbers)], size)
                time.sleep(0.15)
                count(holding, [next(numbers) for _ in range(3)], size)
                worker.send_signal(signal.SIGCONT)
                if exporter.revoked >= 3:
                    break
            answered, wrong = worker.do("reader.stop(); reading.result()")
        finally:
            worker.kill()
    assert exporter.revoked >= 3
    assert wrong == 0
    fast_enough(answered > 0, "the reader never finished a copy between two stops")


def test_handle_works_again_after_a_failed_member_is_reopened(guest, own):
    reader = guest.Reader(own)
    own["key"] = b"before"
    assert answer(guest, reader, b"key") == b"before"
    file_faults.configure("fail_sync=1:EIO")
    try:
        with pytest.raises(OutcomeUnknown):
            own["other"] = b"x"
        assert reader.get(b"key", FOR_EVER) == guest.ASK
        wait_until(lambda: own.engine.state is not State.FAILED)
    finally:
        file_faults.clear()
    own["key"] = b"after"
    assert answer(guest, reader, b"key") == b"after"
    own.close()
    assert reader.get(b"key", FOR_EVER) == guest.ASK


@pytest.mark.parametrize("shared", [False, True])
def test_postgresql_handle_serves_leased_prefixes_and_max_age_reads(guest, shared):
    with tenure.open(new_store(), read_mostly=["flags/"], shared=shared) as store:
        reader = guest.Reader(store)
        store.set_many({"flags/a": b"leased", "other": b"recent"})
        wait_until(lambda: store.get("flags/a") and reader.get(b"flags/a", 0) == b"leased")
        assert reader.get(b"other", 0) == guest.ASK
        assert reader.get(b"other", FOR_EVER) == b"recent"
        store["flags/a"] = b"new"
        assert reader.get(b"flags/a", 0) in {guest.ASK, b"new"}
    assert reader.get(b"other", FOR_EVER) == guest.ASK
