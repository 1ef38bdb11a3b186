"""`tenure.open(..., shared=True)` gives every process the same store."""

import asyncio
import math
import os
import pickle
import socket
import stat
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.harness.ports import free_addresses
from tests.harness.product_timeouts import LENGTHEN
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import OPEN

import tenure
from tenure._shared import attachment, channels, messages, socket_backend
from tenure.engine import State
from tenure.errors import Closed, DirectoryLocked, InvalidArgument, OutcomeUnknown, StorageError, Timeout, TooLarge


def add_one(transaction):
    transaction["n"] = b"%d" % (int(transaction.get("n") or 0) + 1)


def test_attached_process_supports_the_store_api(holder, store):
    assert isinstance(store, tenure.Store)
    assert store.holder_pid == holder.pid
    large = os.urandom(3 << 20)
    store.set_many({"a": b"1", "b": large})
    store.set("c", b"3", ex=1000)
    assert holder.do("store['a']") == b"1"
    assert store.get_many(["b", "none"]) == [large, None]
    assert (store.ttl("a"), store.ttl("none"), len(store)) == (math.inf, None, 3)
    assert [key for key, _ in store.items(reverse=True)] == [b"c", b"b", b"a"]
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(store.run, [add_one] * 20))
    assert store["n"] == b"20"
    holder.do(LENGTHEN)
    with store.lock("job", ttl=100):
        assert holder.do("with store.lock('job', timeout=0): pass").startswith("LockHeld")
    assert holder.do("with store.lock('job', timeout=0): pass") is None
    with pytest.raises(InvalidArgument, match="number"):
        store.increment("b")
    with pytest.raises(TooLarge):
        store["huge"] = bytes(41 << 20)
    assert store.engine.status().state is State.LEADER
    assert store.engine.configuration().voters == (1,)
    with pytest.raises(InvalidArgument):
        store.engine.transfer_leadership(7)
    store.close()
    with pytest.raises(Closed):
        store.get("a")


def test_async_api_works_when_attached_and_cancellation_dequeues_a_lock_waiter(store):
    async def take():
        async with store.aio.lock("job", ttl=100, timeout=HANG_S):
            pass

    async def use(key):
        counts = await asyncio.gather(*(store.aio.increment(key) for _ in range(500)))
        assert sorted(counts) == list(range(1, 501))
        await store.aio.set("large", bytes(3 << 20))
        assert await store.aio.get("large") == bytes(3 << 20)
        async with store.aio.transaction() as transaction:
            add_one(transaction)
        async with store.aio.lock("job", ttl=100):
            waiting = asyncio.create_task(take())
            await asyncio.gather(store.aio.increment(key))  # ensures that the lock request has been sent
            waiting.cancel()
            await asyncio.wait([waiting])
        await take()

    asyncio.run(use("first loop"))
    asyncio.run(use("second loop"))
    assert store["n"] == b"2"


def test_processes_that_start_together_agree_on_one_holder(worker, directory):
    workers = [worker() for _ in range(3)]
    assert [one.do("tenure.open.__name__") for one in workers] == ["open"] * 3
    for one in workers:
        one.order(OPEN)
    (holder,) = {one.answer() for one in workers}
    assert holder in {one.pid for one in workers}
    assert stat.S_IMODE((directory / "member.sock").stat().st_mode) == 0o600


def test_writes_do_not_need_the_holders_gil(holder, store):
    holder.order("import ctypes; libc = ctypes.PyDLL(None); libc.write(1, b'1\\n', 2); libc.pause()")  # keeps the GIL
    assert holder.answer() == 1
    assert [store.increment("n") for _ in range(50)] == list(range(1, 51))
    holder.kill()


@pytest.mark.parametrize("how", ["forked", "new"])
def test_attaching_does_not_need_the_holders_gil(holder, worker, how):
    other = worker()
    other.do(OPEN if how == "forked" else "None")
    holder.order("import ctypes; libc = ctypes.PyDLL(None); libc.write(1, b'1\\n', 2); libc.read(0, bytes(9), 1)")
    assert holder.answer() == 1
    use = "store.increment('n', timeout=HANG_S) + store._backend.attachment(None).mapped"
    if how == "forked":
        assert other.do(f"os.waitstatus_to_exitcode(os.waitpid(os.fork() or os._exit({use}), 0)[1])") == 2
    else:
        assert other.do(f"{OPEN}; {use}") == 2
    holder.stdin.write(" ")  # release the GIL; the holder's late handshake reply must be harmless
    holder.stdin.flush()
    holder.answer()
    assert other.do("store.engine.leader, store.increment('n')") == (1, 2)
    holder.kill()
    assert other.do("store.increment('n')") == 3


def test_attach_timeout_error_names_the_frozen_holder(holder, worker):
    other = worker()
    other.do(OPEN)
    holder.freeze()
    said = other.do("""
if (child := os.fork()) == 0:
    try:
        store.increment("n", timeout=1)
    except tenure.TenureError as error:
        print(repr(str(error)), file=answers, flush=True)
    os._exit(0)
os.waitpid(child, 0)
""")
    assert f"process {holder.pid}, which holds the member, is busy or stopped" in said


def test_attach_rejects_a_different_identity_and_warns_about_other_settings(directory, caplog):
    given = {"cluster": "shop", "member_id": 2, "members": free_addresses([2]), "redis_password": "sesame"}
    others = {
        "members": {2: "127.0.0.1:1"},
        "redis": "127.0.0.1:0",
        "redis_password": "barley",
        "config": tenure.Config(snapshot_every=5),
    }
    with tenure.open(directory, shared=True, **given) as store:
        for name, value in {"cluster": "bank", "member_id": 1}.items():
            with pytest.raises(InvalidArgument, match=f"^{name}: .*process {os.getpid()}"):
                tenure.open(directory, shared=True, **{name: value})
        for name, value in others.items():
            tenure.open(directory, shared=True, **{name: value}).close()
            assert caplog.messages[-1].startswith(f"{name}: ")
        assert "snapshot_every is 5" in caplog.messages[-1]
        assert "sesame" not in caplog.text
        assert "barley" not in caplog.text
        for agreeing in ({}, given, {"config": tenure.Config()}):
            with tenure.open(directory, shared=True, **agreeing) as again:
                again.increment("n")
        with pickle.loads(pickle.dumps(store)) as copy:
            assert (copy["n"], copy.engine.cluster) == (b"3", "shop")
    assert not (directory / "member.sock").exists()


@pytest.mark.parametrize("shared", [True, False])
def test_mixing_shared_and_exclusive_opens_raises_directory_locked(directory, shared):
    with tenure.open(directory, shared=shared), pytest.raises(DirectoryLocked, match="shared=True"):
        tenure.open(directory, shared=not shared)


def test_failed_open_reports_the_cause_and_leaves_the_directory_usable(directory, tmp_path):
    (tmp_path / "file").touch()
    with pytest.raises(StorageError, match="Not a directory"):
        tenure.open(tmp_path / "file", shared=True)
    with pytest.raises(InvalidArgument, match="member id"):
        tenure.open(directory, shared=True, member_id=0)
    with tenure.open(directory, shared=True) as store:
        assert store.increment("n") == 1


def test_write_that_times_out_without_a_leader_never_takes_effect(directory, tmp_path, monkeypatch):
    monkeypatch.setattr(channels, "GRACE_S", HANG_S)
    monkeypatch.setattr(socket_backend, "DIAGNOSIS_S", HANG_S)
    group = {"cluster": "shop", "members": free_addresses([1, 2])}
    with tenure.open(directory, shared=True, **group) as store:
        wait_until(lambda: store.engine.status().notices)
        with pytest.raises(Timeout, match=r"never will be.*member 2"):
            store.increment("n", timeout=0.1)
        with pytest.raises(Timeout, match="never will be"):
            asyncio.run(store.aio.increment("n", timeout=0.1))
        with tenure.open(tmp_path / "second", shared=True, member_id=2, **group) as second:
            assert store.increment("n", timeout=HANG_S) == 1
            assert second.increment("n", timeout=HANG_S) == 2
            assert store.get("n", timeout=HANG_S) == second.get("n", timeout=HANG_S) == b"2"


def test_a_write_to_a_stopped_holder_has_an_unknown_outcome(holder, store):
    store["a"] = b"1"
    holder.freeze()
    with pytest.raises(OutcomeUnknown, match=f"process {holder.pid}"):
        store.increment("n", timeout=0.5)
    with pytest.raises(OutcomeUnknown):
        asyncio.run(store.aio.increment("n", timeout=0.5))
    holder.resume()
    assert store.increment("other", 7) == 7  # must not get a late reply to an earlier call


def test_a3_forked_children_attach_automatically(holder, store):
    statuses = holder.do("""
store.increment("n")
children = []
for _ in range(3):
    children.append(os.fork())
    if children[-1] == 0:
        os.closerange(3, 1000)  # as a daemon does
        counts = {store.increment("n") for _ in range(30)} | {asyncio.run(store.aio.increment("n"))}
        store.close()
        os._exit(len(counts))
[os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) for child in children]
""")
    assert statuses == [31] * 3
    assert holder.do("store.increment('n')") == 95
    assert store.holder_pid == holder.pid


def test_forked_child_can_use_the_store_in_inherited_atexit_handlers(holder, store):
    holder.do("""
import atexit
atexit.register(store.increment, "exits")
if (child := os.fork()) == 0:
    store.increment("n")
    sys.exit()
os.waitpid(child, 0)
""")
    assert store.get_many(["n", "exits"]) == [b"1", b"1"]


def test_signal_handler_can_write_in_the_middle_of_a_write(holder):
    counts = holder.do("""
from tenure._api import sessions
clock, handled = sessions.now_s, []
def interrupted_clock():
    sessions.now_s = clock
    signal.raise_signal(signal.SIGUSR1)
    return clock()
signal.signal(signal.SIGUSR1, lambda *_: handled.append(store.increment("n")))
sessions.now_s = interrupted_clock  # it is read while the write gets its number
store.increment("n"), handled
""")
    assert counts == (2, [1])


def test_timeout_error_from_a_signal_handler_interrupts_a_call(holder, store):
    with store.lock("job", ttl=100):
        ending = holder.do("""
def give_up(*_):
    raise TimeoutError("the alarm")
signal.signal(signal.SIGALRM, give_up)
try:
    signal.setitimer(signal.ITIMER_REAL, 0.1)
    store.lock("job", timeout=HANG_S).__enter__()
except TimeoutError as error:
    ending = str(error)
ending
""")
    assert ending == "the alarm"


def test_a10_all_reads_work_over_the_socket_without_shared_memory(directory, monkeypatch):
    monkeypatch.setattr(attachment, "map_store", lambda *arguments: None)
    with tenure.open(directory, shared=True) as store:
        watching = store.watch()
        store.run(add_one)
        asyncio.run(store.aio.run(add_one))
        assert [next(watching).value, next(watching).value] == [b"1", b"2"]
        assert (list(store.items()), store.get_many(["n"]), store.ttl("n")) == ([(b"n", b"2")], [b"2"], math.inf)
        assert asyncio.run(store.aio.get("n")) == b"2"


def test_repeated_attaching_leaks_no_descriptors(holder, directory):
    def sockets(pid):
        return sum(one.is_socket() for one in Path(f"/proc/{pid}/fd").iterdir())

    before = {pid: sockets(pid) for pid in (holder.pid, os.getpid())}
    for _ in range(10):
        with tenure.open(directory, shared=True) as store:
            store.increment("n")
    wait_until(lambda: all(sockets(pid) <= count for pid, count in before.items()))


def test_malformed_frame_closes_only_its_connection(store):
    for kind in (0, 1, 99):  # a call without a request is malformed, too
        with store._backend.attachment(None)._connect() as connection:
            connection.sendall(channels.REQUEST_HEADER.pack(0, kind, 1))
            assert connection.recv(1) == b""
    assert store.increment("n") == 1


def test_messages_reject_non_builtin_types():
    sender, receiver = socket.socketpair()
    with sender, receiver:
        messages.send(sender, Path("data"))
        with pytest.raises(InvalidArgument, match="built-in type"):
            messages.receive(receiver)
