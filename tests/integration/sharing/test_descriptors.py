"""File descriptor exhaustion: connections leave a reserve for the member, which recovers once some are free."""

import contextlib
import resource
import signal
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import pytest
from tests.harness.ports import free_addresses
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import OPEN

import tenure
from tenure._services.locks import acquisitions
from tenure._shared import attachment, socket_backend
from tenure.errors import Timeout

LIMIT = 128
SMALL_FILES = "config=tenure.Config(segment_bytes=1 << 17, max_message_bytes=1 << 16, call_timeout_s=HANG_S)"
TAKE_MORE = """
try:
    while True:
        taken.append(os.dup(0))
except OSError:
    pass
"""
TAKE_ALL = f"taken = []{TAKE_MORE}"
RELEASE_ALL = "for one in taken: os.close(one)"


def limit(process):
    resource.prlimit(process.pid, resource.RLIMIT_NOFILE, (LIMIT, LIMIT))


def descriptors(process):
    return {int(one.name) for one in Path(f"/proc/{process.pid}/fd").iterdir()}


def sockets(process):
    found = set()
    for number in descriptors(process):
        with contextlib.suppress(FileNotFoundError):
            if str(Path(f"/proc/{process.pid}/fd/{number}").readlink()).startswith("socket:"):
                found.add(number)
    return found


def is_closed(connection):
    try:
        return not connection.recv(100, socket.MSG_DONTWAIT)
    except BlockingIOError:
        return False
    except ConnectionError:
        return True


@pytest.mark.parametrize("limited", [True, False])
def test_many_waiting_calls_starve_neither_other_processes_nor_the_log(worker, directory, monkeypatch, limited):
    monkeypatch.setattr(acquisitions, "GRACE_S", HANG_S)
    holder, other = worker(), worker()
    holder.do(f"store = tenure.open(directory, shared=True, {SMALL_FILES})")
    if limited:
        limit(holder)
    before = len(descriptors(holder))

    def take():
        with store.lock("job", ttl=100):
            store.increment("turns")

    with tenure.open(directory, shared=True) as store, ThreadPoolExecutor(150) as pool:
        attached = store._backend.attachment(None)
        with store.lock("job", ttl=100):
            waiting = [pool.submit(take) for _ in range(150)]
            wait_until(lambda: attached._common and len(attached._common._pending) >= 150 - attachment.MAX_CHANNELS)
            assert len(descriptors(holder)) < before + attachment.MAX_CHANNELS + 10
            other.do(OPEN)
            assert other.do("for _ in range(8): store['page'] = bytes(50_000)") is None
            assert other.do("asyncio.run(store.aio.increment('n'))") == 1
            with pytest.raises(Timeout):
                store.lock("job", timeout=0.05).__enter__()
        for one in waiting:
            one.result()
        assert store["turns"] == b"150"


def test_multiplexed_channel_survives_keyboard_interrupt_and_takeover(holder, store, monkeypatch):
    monkeypatch.setattr(attachment, "MAX_CHANNELS", 0)

    def interrupt(*_):
        raise KeyboardInterrupt

    def interrupt_the_waiter(thread):
        wait_until(lambda: store.engine.status().counters["waiting"], "the test waits for the lock")
        signal.pthread_kill(thread, signal.SIGUSR1)

    former = signal.signal(signal.SIGUSR1, interrupt)
    try:
        holder.do("held = store.lock('job', ttl=100); held.__enter__(); None")
        threading.Thread(target=interrupt_the_waiter, args=[threading.get_ident()]).start()
        with pytest.raises(KeyboardInterrupt):
            store.lock("job", ttl=100).__enter__()
    finally:
        signal.signal(signal.SIGUSR1, former)
    holder.do("held.__exit__(None, None, None)")
    with store.lock("job", timeout=HANG_S):
        store["large"] = bytes(3 << 20)
    with ThreadPoolExecutor(8) as pool:
        counts = [pool.submit(store.increment, "n") for _ in range(300)]
        counts[100].result()
        holder.kill()
        assert sorted(one.result() for one in counts) == list(range(1, 301))


def test_log_and_snapshot_writes_wait_for_a_free_descriptor(worker, directory):
    def write():
        store["page"] = bytes(50_000)
        return store.increment("n")

    def log_waits():
        """Use up the holder's descriptors, and return whether a write reports it."""
        holder.do(TAKE_MORE)
        if not writes or writes[-1].done():
            writes.append(pool.submit(write))
        return "too many files are open" in holder.do("log.getvalue()")

    holder, writes = worker(), []
    holder.do(f"store = tenure.open(directory, shared=True, {SMALL_FILES}); store.increment('n')")
    limit(holder)
    holder.do("import logging, io; logging.basicConfig(stream=(log := io.StringIO()))")
    with tenure.open(directory, shared=True) as store, ThreadPoolExecutor() as pool:
        store.increment("n")
        holder.do(TAKE_ALL)
        holder.do("snapshot = threading.Thread(target=store._backend.link()._holder.tenant.engine.take_snapshot)")
        holder.do("snapshot.start()")
        wait_until(log_waits)
        holder.do(RELEASE_ALL)
        counts = [one.result() for one in writes] + [write() for _ in range(8)]
        assert counts == list(range(3, 3 + len(counts)))
        holder.do("snapshot.join()")
        status = store.engine.status()
        assert (status.failure, status.counters["snapshots_failed"]) == (None, 0)


def test_member_can_close_during_descriptor_exhaustion(worker, directory):
    member = worker()
    member.do(f"store = tenure.open(directory, {SMALL_FILES}); store['kept'] = b'1'")
    limit(member)
    member.do(TAKE_ALL)
    assert member.do("for _ in range(8): store.set('page', bytes(50_000), timeout=0.3)").startswith("OutcomeUnknown")
    assert member.do("store.close(timeout=0.1)") is None
    with tenure.open(directory) as store:
        assert store["kept"] == b"1"


def test_attach_reports_descriptor_exhaustion_and_succeeds_later(holder, directory, monkeypatch):
    def says_so():
        """Whether attaching fails with a descriptor exhaustion error."""
        holder.do(f"{RELEASE_ALL}\n{TAKE_ALL}for _ in range(3): os.close(taken.pop())")
        try:
            tenure.open(directory, shared=True).close()
        except Timeout as error:
            return "too many open files" in str(error)
        return False

    limit(holder)
    holder.do("taken = []")
    with monkeypatch.context() as patch:
        patch.setattr(socket_backend, "OPEN_TIMEOUT_S", 1.5)
        wait_until(says_so, "the holder's reason arrives before the timeout")
    holder.order(f"time.sleep(0.1)\n{RELEASE_ALL}")  # so the first attempts are usually rejected
    with tenure.open(directory, shared=True) as store:
        assert store._backend.attachment(None).mapped
        assert store.increment("n") == 1


@pytest.mark.parametrize("listener", ["peers", "redis", "admin", "dynamodb"])
def test_listeners_reject_clients_when_descriptors_run_low(worker, listener):
    address = dict(zip(["peers", "redis", "admin", "dynamodb"], free_addresses(range(4)).values(), strict=True))
    member = worker()
    member.do(f"""
from tenure.adapters import dynamodb
address = {address}
group = dict(cluster="shop", members={{1: address["peers"]}})
store = tenure.open(directory, **group, redis=address["redis"], admin=address["admin"])
server = dynamodb.serve(store, address["dynamodb"])
""")
    limit(member)
    member.do(TAKE_ALL + "for _ in range(2): os.close(taken.pop())")
    host, port = address[listener].split(":")
    before = sockets(member)

    def are_refused():
        assert len(sockets(member) - before) <= 1, "silent clients were admitted, and hold the last descriptors"
        return all(map(is_closed, clients))

    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(socket.create_connection((host, int(port)))) for _ in range(3)]
        wait_until(are_refused)
        assert member.do("store.engine.take_snapshot(timeout=HANG_S) and None") is None


def test_holder_with_few_descriptors_left_refuses_channels_for_single_threads(holder, store, monkeypatch):
    monkeypatch.setattr(acquisitions, "GRACE_S", HANG_S)
    attached, threads = store._backend.attachment(None), 6

    def take():
        with store.lock("job", ttl=100):
            pass

    def share_one_channel():
        assert len(sockets(holder) - before) < threads - 1, "the channels were admitted"
        return attached._common and len(attached._common._pending) >= threads

    with ThreadPoolExecutor(50) as pool:
        with store.lock("job", ttl=100):
            limit(holder)
            holder.do(TAKE_ALL + "for _ in range(12): os.close(taken.pop())")
            before = sockets(holder)
            waiting = [pool.submit(take) for _ in range(len(attached._idle) + threads)]
            wait_until(share_one_channel)
        for one in waiting:
            one.result()
    holder.do(RELEASE_ALL)


def test_calls_of_one_thread_use_the_same_channel(store):
    attached = store._backend.attachment(None)
    store.increment("n")
    with mock.patch.object(attached, "_choose_channel", wraps=attached._choose_channel) as choose_channel:
        assert [store.increment("n") for _ in range(20)][-1] == 21
    assert choose_channel.call_count < 5  # a background call may borrow the idle channel
