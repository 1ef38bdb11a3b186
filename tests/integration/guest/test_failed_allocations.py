"""One failed allocation, or a lack of descriptors, is reported as what it is, and does no lasting harm."""

import os
import subprocess
import sys
from dataclasses import replace

import pytest
from tests.fuzz.inputs import KEPT
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses, free_port
from tests.harness.preloading import preload
from tests.harness.shortages import HAS_GLIBC
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.uninstrumented,  # a sanitizer replaces the allocator itself
    pytest.mark.skipif(not HAS_GLIBC, reason="the failing allocator needs glibc"),
]

PREAMBLE = """
import ctypes, itertools, os, resource, sys, time
import tenure
from tenure.engine import NativeEngine, State
from tenure.errors import Closed, MemberFailed, TenureError
from tenure.replicated import Replicated, command

directory = sys.argv[1]

def countdown_of_this_thread():
    return ctypes.c_int.in_dll(ctypes.CDLL(None), "allocations_until_failure")

def wait_for_failure(engine, error):
    deadline = time.monotonic() + 60
    while engine.state is not State.FAILED:
        assert time.monotonic() < deadline, f"the member still runs after {error!r}"
        time.sleep(0.01)

class Counter:
    def __init__(self):
        self.value = 0

    @command
    def add(self):
        self.value += 1
        return self.value

    @command
    def fail(self):
        raise KeyError
"""


def run(program, tmp_path, *arguments):
    command = [sys.executable, "-c", PREAMBLE + program, tmp_path / "data", *map(str, arguments)]
    environment = os.environ | preload("failing_allocator", tmp_path)
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout.strip()


FAIL_EACH_ALLOCATION_OF_OPEN = """
import tenure._redis.connections.edge  # `open` would import it, and a failed import cannot be repeated

members = {1: f"127.0.0.1:{sys.argv[2]}", 2: f"127.0.0.1:{sys.argv[3]}"}
countdown = countdown_of_this_thread()
for failing in itertools.count(1):
    countdown.value = failing
    try:
        store = tenure.open(directory, cluster="test", member_id=1, members=members)
    except Exception as error:
        assert countdown.value == 0, f"allocation {failing - 1} did lasting harm: {error!r}"
        assert "memory" in str(error).lower() or "threads" in str(error), f"allocation {failing}: {error!r}"
    else:
        has_failed, countdown.value = countdown.value == 0, 0
        store.close()
        if not has_failed:
            break
print(failing)
"""


def test_open_blames_each_failed_allocation_on_memory_and_works_afterwards(tmp_path):
    assert int(run(FAIL_EACH_ALLOCATION_OF_OPEN, tmp_path, free_port(), free_port())) > 30


FAIL_EACH_ALLOCATION_OF_A_CALL = """
import shutil
from tenure._store.machine import KeyValueMachine
from tenure.store import Store

countdown = ctypes.c_int.in_dll(ctypes.CDLL(None), "loop_allocations_until_failure")
errors = set()

def fail_allocation(failing):
    group = {"cluster_id": "test", "member_id": 1, "members": {1: sys.argv[2]}}
    engine = NativeEngine(KeyValueMachine(), directory=directory, **group)
    with Store(engine) as store:
        store.set("key", b"old", timeout=60)
        countdown.value = failing
        try:
            engine.configuration()
            store.set("key", b"new", timeout=60)
        except (TenureError, MemoryError) as error:
            errors.add(type(error).__name__)
            if isinstance(error, Closed | MemberFailed):
                wait_for_failure(engine, error)
        has_failed, countdown.value = countdown.value == 0, 0
    shutil.rmtree(directory)
    return has_failed

for failing in itertools.count(1):
    if not fail_allocation(failing):
        break
# A new member's events thread also asks for the membership, so it may have taken the failure meant for `configuration`.
deadline = time.monotonic() + 60
while "MemoryError" not in errors and time.monotonic() < deadline:
    fail_allocation(1)
print(*errors)
"""


def test_call_that_lacks_memory_does_not_claim_that_a_running_member_has_stopped(tmp_path):
    errors = run(FAIL_EACH_ALLOCATION_OF_A_CALL, tmp_path, f"127.0.0.1:{free_port()}").split()
    assert "MemoryError" in errors  # from `configuration`


FAIL_EACH_ALLOCATION_OF_A_REQUEST = """
VALUE = bytes(100_000)  # the buffers of a new member must grow for this

def write(store):
    store.set("key", VALUE, timeout=60)

def transact(store):
    store.run(lambda transaction: transaction.set("key", VALUE), timeout=60)

countdown = ctypes.c_int.in_dll(ctypes.CDLL(None), "loop_allocations_until_failure")
(ctypes.c_char * 64).in_dll(ctypes.CDLL(None), "counted_folder").value = b"/_store/"
peers, clients, client, request = sys.argv[2:]
errors = set()
for failing in itertools.count(1):
    sharing = {"shared": True, "keeper": False} if client == "worker" else {}
    local = worker = tenure.open(
        f"{directory}{failing}", cluster="test", member_id=1, members={1: peers}, redis=clients, **sharing
    )
    with local, tenure.connect(clients) as remote:
        remote.set("key", b"old", timeout=60)
        countdown.value = failing
        try:
            globals()[request](globals()[client])
        except TenureError as error:
            errors.add(f"{type(error).__name__}:{error.details.get('limit')}")
        has_failed, countdown.value = countdown.value == 0, 0
    if not has_failed:
        break
print(failing, *errors)
"""


@pytest.mark.long(keep=2)
@pytest.mark.parametrize("call", ["write", "transact"])
@pytest.mark.parametrize("client", ["local", "remote", "worker"])
def test_request_that_lacks_memory_says_so_and_does_not_claim_that_the_store_is_full(tmp_path, client, call):
    addresses = free_addresses([1, 2]).values()
    allocations, *errors = run(FAIL_EACH_ALLOCATION_OF_A_REQUEST, tmp_path, *addresses, client, call).split()
    assert int(allocations) > 1
    assert "Overloaded:memory" in errors
    assert not {"StoreFull:None", "InvalidArgument:None"} & set(errors)


FAIL_AN_ALLOCATION_WHILE_SETTINGS_RECOVER = """
import dataclasses, threading
from tenure._api.codec import encode
from tenure._api.reads import try_pin_state
from tenure._services.settings.live import LiveSettings
follow, pinned, has_failed = LiveSettings._follow_changes, [], threading.Event()

async def time_out_without_memory(settings, *_):
    LiveSettings._follow_changes, countdown = follow, countdown_of_this_thread()
    try:
        while True:  # until pinning the next state needs memory
            await store.aio.increment("writes", timeout=60)
            countdown.value = 1
            pinned.append(try_pin_state(settings._backend, fenced=False))
            countdown.value = 0
    except MemoryError:
        countdown.value = 1
    has_failed.set()
    raise tenure.errors.Timeout("no leader answers")

@dataclasses.dataclass
class Flags:
    level: int = 0

LiveSettings._follow_changes = time_out_without_memory
with tenure.open(directory) as store:
    flags, deadline = store.settings("flags/", Flags, timeout=60), time.monotonic() + 60
    assert has_failed.wait(60)
    store.engine.propose(encode((b"SET", b"flags/level", b"1")), timeout=60)  # `set` would refresh the settings itself
    while flags.level != 1:
        assert time.monotonic() < deadline, "the settings no longer follow the store"
        time.sleep(0.01)
"""


def test_settings_follow_the_store_after_a_lack_of_memory(tmp_path):
    run(FAIL_AN_ALLOCATION_WHILE_SETTINGS_RECOVER, tmp_path)


FAIL_AN_ALLOCATION_OF_THE_ANNOUNCEMENT = """
propose = NativeEngine.propose

def propose_without_memory(*arguments, **options):
    NativeEngine.propose = propose
    countdown_of_this_thread().value = 1
    return propose(*arguments, **options)

NativeEngine.propose = propose_without_memory
with Replicated(Counter, directory) as counter:
    print(counter.with_timeout(60).call(Counter.add), NativeEngine.propose is propose)
"""


def test_replicated_class_accepts_calls_after_its_announcement_lacked_memory(tmp_path):
    assert run(FAIL_AN_ALLOCATION_OF_THE_ANNOUNCEMENT, tmp_path) == "1 True"


FAIL_AN_ALLOCATION_AFTER_CHECKING_A_SNAPSHOT = """
from tenure.engine._machines.snapshots import SnapshotTaker
check = SnapshotTaker._check

def check_without_memory(taker, index, load):
    def load_and_use_up_memory():
        load()
        countdown_of_this_thread().value = 1
    check(taker, index, load_and_use_up_memory)

SnapshotTaker._check = check_without_memory
with Replicated(Counter, directory) as counter:
    counter.with_timeout(60).call(Counter.add)
    print(counter.engine.take_snapshot(timeout=60))
"""


def test_snapshot_completes_although_reporting_its_check_lacked_memory(tmp_path):
    assert int(run(FAIL_AN_ALLOCATION_AFTER_CHECKING_A_SNAPSHOT, tmp_path)) > 0


FAIL_AN_ALLOCATION_WHILE_ADOPTING_A_SNAPSHOT = """
from tenure._store.machine import KeyValueMachine
from tenure.store import Store

def start_learner():
    group = {"cluster_id": "test", "members": {1: sys.argv[2], 2: sys.argv[3]}, "bootstrap": [1]}
    return NativeEngine(KeyValueMachine(), directory=directory, member_id=2, **group)

# On the loop thread, an empty store allocates nothing until it adopts the snapshot.
(ctypes.c_char * 64).in_dll(ctypes.CDLL(None), "counted_folder").value = b"/_store/"
ctypes.c_int.in_dll(ctypes.CDLL(None), "loop_allocations_until_failure").value = 1
with start_learner() as engine:
    wait_for_failure(engine, "the snapshot")
    print(engine.status().failure, engine.status().counters["snapshots_installed"])
with Store(start_learner()) as store:
    print(store.get("key", timeout=60).decode())
"""


def test_member_that_lacks_memory_for_adopting_a_snapshot_can_be_reopened(tmp_path):
    with LocalCluster(1, config=replace(STABLE, snapshot_every=20)) as cluster:
        leader, address = cluster.engines[1], f"127.0.0.1:{free_port()}"

        def is_compacted_after_a_write():
            cluster.stores[1].set("key", b"value")
            return leader.status().first_index > 2

        wait_until(is_compacted_after_a_write)
        leader.add_learner(2, address)
        printed = run(FAIL_AN_ALLOCATION_WHILE_ADOPTING_A_SNAPSHOT, tmp_path, cluster.addresses[1], address)
    assert printed.split() == ["memory", "1", "value"]


FAIL_TO_FETCH_EVERY_ANNOUNCED_REPORT = """
from tenure.engine._runtime.events import EVENT_MEMBERSHIP_STATUS, Leadership
handle = Leadership.handle

def handle_without_memory(handler, kind, *fields):
    countdown_of_this_thread().value = kind == EVENT_MEMBERSHIP_STATUS
    handle(handler, kind, *fields)

Leadership.handle = handle_without_memory
members = {1: f"127.0.0.1:{sys.argv[2]}", 2: f"127.0.0.1:{sys.argv[3]}"}
with tenure.open(directory, cluster="test", member_id=1, members=members) as store:
    deadline = time.monotonic() + 60
    while not any("to found the group" in notice.message for notice in store.engine.status().notices):
        assert time.monotonic() < deadline, "the member never learns the host's report"
        time.sleep(0.1)
"""


def test_membership_report_is_fetched_again_after_a_lack_of_memory(tmp_path):
    """The same report tells a leader that a member has lost its disk."""
    run(FAIL_TO_FETCH_EVERY_ANNOUNCED_REPORT, tmp_path, free_port(), free_port())


ROLL_BACK_DURING_A_SHORTAGE = """
from tenure.engine._machines.apply_thread import ApplyPump
from tenure.engine._machines.checkpoints import Checkpoints
Checkpoints.renew = lambda *_: None  # so that the rollback must read the snapshot's file
restore, limits = ApplyPump._restore, resource.getrlimit(resource.RLIMIT_NOFILE)

def restore_during_shortage(*arguments):
    if sys.argv[2] == "memory":
        countdown_of_this_thread().value = 1
    else:
        resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
    try:
        return restore(*arguments)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)

with Replicated(Counter, directory) as counter:
    counter.with_timeout(60).call(Counter.add)
    counter.engine.take_snapshot(timeout=60)
    ApplyPump._restore = restore_during_shortage
    try:
        counter.with_timeout(60).call(Counter.fail)
    except TenureError as error:
        wait_for_failure(counter.engine, error)
    print(counter.engine.status().failure)
"""


@pytest.mark.parametrize("cause", ["memory", "too_many_open_files"])
def test_rollback_that_lacks_resources_does_not_blame_the_class(tmp_path, cause):
    assert run(ROLL_BACK_DURING_A_SHORTAGE, tmp_path, cause) == cause


FAIL_EACH_ALLOCATION_OF_A_SNAPSHOT_COPY = """
from tenure._dev.fuzz import targets

snapshot, countdown = open(sys.argv[2], "rb").read(), countdown_of_this_thread()
(ctypes.c_char * 64).in_dll(ctypes.CDLL(None), "counted_folder").value = b"/_storage/"
for failing in itertools.count(1):
    countdown.value = failing
    try:
        targets.run("snapshot", snapshot)
    except AssertionError:  # the target expects every step to succeed
        assert countdown.value == 0
    if countdown.value:
        break
print(failing)
"""


def test_failed_allocation_while_a_snapshot_is_received_or_rewritten_does_not_crash(tmp_path):
    assert int(run(FAIL_EACH_ALLOCATION_OF_A_SNAPSHOT_COPY, tmp_path, KEPT / "snapshot" / "seed-one")) > 3
