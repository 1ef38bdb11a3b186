"""Forked children can use an inherited `tenure.connect` store without affecting the parent."""

import json
import subprocess
import sys
from dataclasses import replace

import pytest
from tests.harness.certificates import Authority
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

BEGINNING = (
    f"HANG_S = {HANG_S}\n"
    """
import ctypes, gc, json, os, ssl, sys, threading, time, warnings
import tenure
from tenure.errors import Timeout

warnings.simplefilter("ignore", DeprecationWarning)  # what Python says of a fork beside threads is what is tried here
tls = ssl.create_default_context(cafile=sys.argv[2]) if len(sys.argv) > 2 else None
store = tenure.connect(sys.argv[1], tls=tls, timeout=HANG_S)
fork = os.fork


def forked(work, *arguments):
    reader, writer = os.pipe()
    child = fork()
    if child == 0:
        try:
            answer = work(*arguments)
        except BaseException as error:
            answer = f"{type(error).__name__}: {error}"
        os.write(writer, json.dumps(answer).encode())
        os._exit(0)
    os.close(writer)
    return reader


def answers(readers):
    found = []
    for reader in readers:
        with open(reader, "rb") as one:
            found.append(json.loads(one.read()))
    return found


def tell(**found):
    print(json.dumps(found), flush=True)
"""
)


@pytest.fixture(params=["os", "ctypes.PyDLL(None)"], ids=["with hooks", "without hooks"])
def fork(request):
    """A script line that selects the fork function. libc's fork skips Python's fork hooks."""
    return f"fork = {request.param}.fork\n"


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(2, redis=True) as running:
        yield running


def said(cluster, script, *more):
    """Run the script against the cluster and return its output."""
    address = ",".join(engine.redis_address for engine in cluster.engines.values())
    done = subprocess.run(
        [sys.executable, "-c", BEGINNING + script, address, *more],
        capture_output=True,
        text=True,
        check=False,
        timeout=HANG_S,
    )
    assert done.returncode == 0, done.stderr
    assert not done.stderr
    return json.loads(done.stdout)


WORKERS = """
def work(number):
    mine = f"worker/{number}"
    store[mine] = str(number).encode()
    gc.collect()
    return [
        store.set_if_absent("invoice", mine.encode()),
        sorted({store.increment("visits") for _ in range(20)}),
        {store[mine].decode() for _ in range(50)} == {str(number)},
        store.run(lambda t: t.set("sum", b"%d" % (int(t.get("sum") or 0) + 1))),
    ]

if USED: store["used"] = b"before"
found = answers([forked(work, number) for number in range(4)])
tell(found=found, visits=int(store["visits"]), sum=int(store["sum"]))
"""


@pytest.mark.parametrize("used", [False, True])
def test_forked_workers_get_independent_results(cluster, fork, used):
    cluster.leader.delete("invoice", "visits", "sum")
    told = said(cluster, f"{fork}USED = {used}\n" + WORKERS)
    assert sorted(given for given, *_ in told["found"]) == [False, False, False, True]
    assert sorted(visit for _, visits, *_ in told["found"] for visit in visits) == list(range(1, 81))
    assert all(reads for _, _, reads, _ in told["found"])
    assert told["visits"] == 80
    assert told["sum"] == 4


IN_THE_MIDDLE = """
import asyncio
over = threading.Event()
counted = []

def count():
    while not over.is_set():
        counted.append(store.increment("n"))

def contend():
    while not over.is_set():
        store.run(lambda t: t.set("m", b"%d" % (int(t.get("m") or 0) + 1)))

threads = [threading.Thread(target=one) for one in (count, count, contend, contend)]
for one in threads: one.start()

def work():
    mine = [store.increment("n"), asyncio.run(store.aio.increment("n"))]
    with store.lock("turn"):
        store.run(lambda t: t.set("m", b"%d" % (int(t.get("m") or 0) + 1)))
    return mine + answers([forked(lambda: store.increment("n"))])

found = answers([forked(work) for _ in range(6)])
over.set()
for one in threads: one.join()
tell(found=found, counted=counted, n=int(store["n"]))
"""


def test_fork_during_calls_on_other_threads_loses_no_increment(cluster):
    cluster.leader.delete("n", "m")
    told = said(cluster, IN_THE_MIDDLE)
    numbers = told["counted"] + [number for found in told["found"] for number in found]
    assert sorted(numbers) == list(range(1, told["n"] + 1))


IMPORTED = """
before = set(sys.modules)
store["a"] = b"1"
watching = store.watch("a")
with store.lock("imports"):
    store.run(lambda t: t.set("a", t["a"] + b"2"))
store.json.set("j", [next(watching).version, len(list(store.items())), store.limit("l", 5, per=1).allowed])
tell(imported=sorted(set(sys.modules) - before))
"""


def test_store_calls_trigger_no_lazy_imports(cluster):
    """A child that is forked during another thread's import hangs when it needs the same module."""
    assert said(cluster, IMPORTED) == {"imported": []}


LOCKED = """
tenure._services.locks.acquisitions.GRACE_S = HANG_S

def child(lock):
    found = {"lost": lock.lost.is_set(), "waited": lock.lost.wait(3600)}
    with store.lock("other"):
        pass
    try:
        with store.lock("nightly", timeout=0): found["taken"] = True
    except Timeout:
        found["taken"] = False
    lock.__exit__(None, None, None)
    store.close()
    return found

with store.lock("nightly", ttl=3600) as lock:
    found = answers([forked(lambda: [*answers([forked(child, lock)]), child(lock)])])[0]
    lost = lock.lost.is_set()
    with tenure.connect(sys.argv[1], tls=tls, timeout=HANG_S) as other:
        try:
            with other.lock("nightly", timeout=0): taken = True
        except Timeout:
            taken = False
shared = store.lock("shared", ttl=3600, timeout=0)  # entered by none of them before
def enter():
    try:
        with shared:
            store.increment("tried")
            while store["tried"] != b"3": time.sleep(0.01)
    except Timeout:
        store.increment("tried")
        return 0
    return 1
tell(found=found, lost=lost, taken=taken, holders=sum(answers([forked(enter) for _ in range(3)])))
"""


def test_child_does_not_inherit_its_parents_lock(cluster):
    told = said(cluster, LOCKED)
    assert told["found"] == [{"lost": True, "waited": True, "taken": False}] * 2
    assert not told["lost"]
    assert not told["taken"]
    assert told["holders"] == 1


QUIET = """
store["a"] = b"1"
connection = store._backend._own.get().connections.idle[0]
folder = "/proc/self/fd"

def inode():
    return os.readlink(f"{folder}/{connection._socket.fileno()}")

def sockets():
    return {os.readlink(f"{folder}/{number}") for number in os.listdir(folder) if os.path.exists(f"{folder}/{number}")}

before = inode()

def work():
    inherited = fork is os.fork and before in sockets()
    store["a"] = b"2"
    inherited |= before in sockets()
    store.close()
    gc.collect()
    return inherited

found = answers([forked(work) for _ in range(3)])
value, idle = store["a"].decode(), store._backend._own.get().connections.idle
tell(found=found, value=value, same=idle[0] is connection and inode() == before)
"""


def test_child_neither_keeps_nor_disrupts_its_parents_connections(tmp_path, fork):
    """Uses TLS, where a child could break a connection by sending a shutdown alert."""
    authority = Authority(tmp_path / "authority")
    shown = authority.issue()
    config = replace(STABLE, certificate_file=shown.certificate, key_file=shown.key)
    with LocalCluster(1, redis=True, config=config) as cluster:
        told = said(cluster, fork + QUIET, authority.certificate)
    assert told == {"found": [False] * 3, "value": "2", "same": True}
