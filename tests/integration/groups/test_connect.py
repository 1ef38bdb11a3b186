"""`tenure.connect` with several groups. Design 23 defines hazards G1 and G3."""

import asyncio
import dataclasses
import json
import subprocess
import threading
import urllib.error
import urllib.request

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_port
from tests.harness.processes import TENURE, Process
from tests.harness.served_groups import ServedGroups
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Status, Wire
from tests.integration.groups.conftest import ADMIN_TOKEN

import tenure
import tenure.admin
from tenure._api.databases import Database
from tenure.coordinator import KeyValueMachine, ShardedCoordinator
from tenure.engine import NativeEngine
from tenure.errors import Closed, InvalidArgument, LockHeld, OutcomeUnknown, SpansGroups, Timeout


@dataclasses.dataclass
class Flags:
    is_new: bool = False


@pytest.fixture
def store(shop, monkeypatch):
    monkeypatch.setattr("tenure._remote.groups.IDENTITY_CHECK_TIMEOUT_S", HANG_S)
    with shop.connect() as connected:
        yield connected


def test_keys_are_routed_to_their_groups_and_listed_in_order(shop, store):
    pairs = [(b"list/%02d" % number, b"%d" % number) for number in range(40)]
    keys = [key for key, _ in pairs]

    async def awaited():
        await asyncio.gather(*(store.aio.set(key, value) for key, value in pairs[20:]))
        assert await store.aio.get_many(keys) == [value for _, value in pairs]
        assert (await store.aio.get(keys[0]), await store.aio.get("absent", 7)) == (b"0", 7)
        assert [one async for one in store.aio.items("list/", reverse=True, limit=5)] == pairs[:-6:-1]
        assert [one async for one in store.of(keys[0]).aio.keys("")] == list(store.of(keys[0]).keys())
        assert await store.aio.run(lambda transaction: transaction.get(keys[1])) == b"1"
        with pytest.raises(SpansGroups):
            await store.of(shop.name_in(0)).aio.get(shop.name_in(1, "absent"))

    for key, value in pairs[:20]:
        store[key] = value
    asyncio.run(awaited())
    assert list(store.items("list/")) == pairs
    for group, ids in enumerate(shop.groups):
        with shop.wire(ids[0]) as wire:
            assert sorted(wire.call("KEYS", "list/*")) == [key for key in keys if shop.group_of(key) == group]
    assert store.delete(*keys) == 40


def test_locks_limits_and_caches_are_shared_with_a_store_opened_by_url(shop, store):
    calls = []

    def square(number):
        calls.append(number)
        return number * number

    with tenure.open(f"tenure://{shop.addresses()}?timeout_s={HANG_S}") as other:
        for group in range(3):
            name = shop.name_in(group, "shared")
            with store.lock(name, ttl=HANG_S), pytest.raises(LockHeld), other.of(name).lock(name, timeout=0):
                pass
            assert [bool(one.limit(name, 2, per=3600)) for one in (store, other.of(name), store)] == [True, True, False]
            assert store.limit(name, 1000, per=600)
            assert store.of(name).peek_limit(name, 1000, per=600).remaining < 1000
        for one, expected in ((store, list(range(9))), (other, [])):
            calls.clear()  # the list is a captured value, which must be equal for both functions
            cached = one.cached(ttl=3600, name="square")(square)
            assert (list(map(cached, range(9))), calls) == ([n * n for n in range(9)], expected)
        assert cached(1.0) == cached(1.0)
        cached.invalidate(1)
        cached(1.0)
        assert calls == [1.0, 1.0]
        calls.clear()
        cached.invalidate_all()
        cached(0), cached.invalidate(0)
        assert list(map(cached, range(9))) == [n * n for n in range(9)]
    assert calls == [0, *range(9)]
    with pytest.raises(Closed):
        other.of("a").get("a")


@pytest.mark.long
def test_settings_watches_and_schedules_work_in_one_group(shop, store):
    ran, group = threading.Event(), store.of("{flags}")
    flags = group.settings("{flags}/", Flags, timeout=HANG_S)
    with group.watch("{flags}/") as watch:
        store.json["{flags}/is_new"] = True
        assert next(iter(watch)).value == b"true"
    wait_until(lambda: flags.is_new)
    group.every(0.1, name="tick")(ran.set)
    assert ran.wait(HANG_S)
    where = ["--url", str(shop.file), "--timeout", str(HANG_S)]
    for option in ([], ["--of", "tenure:schedule:tick"]):
        listed = subprocess.run([*TENURE, "schedules", *where, *option], capture_output=True, text=True, check=True)
        assert "tick" in listed.stdout


@pytest.mark.parametrize("is_awaited", [False, True])
def test_close_lets_a_running_job_keep_its_lock_in_another_group(shop, store, monkeypatch, is_awaited):
    monkeypatch.setattr("tenure._services.registry.RUNS_S", HANG_S)
    name, began, outcomes = shop.name_in(0, f"closing-{is_awaited}-"), threading.Event(), []
    assert store.limit(name, 1000, per=3600)  # starts services in the lock's group, which closes first

    @store.of(shop.name_in(2)).every(0.1, name=name)
    def job(run):
        with store.lock(name, ttl=HANG_S) as lock:
            began.set()
            run.stopping.wait(HANG_S)
            outcomes.append((bool(store.limit(name, 1000, per=3600)), store.increment(name), lock.lost.is_set()))

    async def leave():
        async with store:
            pass

    assert began.wait(HANG_S)
    asyncio.run(leave()) if is_awaited else store.close()
    assert outcomes == [(True, 1, False)]
    with pytest.raises(Closed):
        store.get(name)


def test_group_refuses_to_write_to_another_group_and_suggests_a_tag(shop, store):
    both = dict.fromkeys((shop.name_in(0, "both"), shop.name_in(1, "both")), b"")
    group = store.of(shop.name_in(0))
    for call in (lambda: group.set_many(both), lambda: group.run(lambda one: [one.set(key, b"") for key in both])):
        with pytest.raises(SpansGroups, match=r"\{tag\}"):
            call()
    assert store.get_many(both) == [None, None]


def test_g3_group_rejects_locks_and_limits_owned_by_another_group(shop, store):
    group, foreign = store.of(shop.name_in(0)), shop.name_in(1)
    calls = [
        *(lambda face=face: face.lock(foreign) for face in (group, group.aio)),
        *(lambda face=face: face.elected(foreign) for face in (group, group.aio)),
        *(lambda face=face: face.semaphore(foreign, 2) for face in (group, group.aio)),
        *(lambda exact=exact: group.limit(foreign, 100, per=1, exact=exact) for exact in (None, True)),
        lambda: group.peek_limit(foreign, 1, per=1),
        lambda: group.reset_limit(foreign, per=1),
        lambda: asyncio.run(group.aio.limit(foreign, 100, per=1)),
        lambda: group.lock(shop.name_in(1, "tenure:")),
    ]
    assert group.limit(shop.name_in(0), 100, per=1)  # create its limiter
    for call in calls:
        with pytest.raises(SpansGroups, match="tag"):
            call()


def test_g3_wrong_address_lists_are_rejected_on_the_first_call(shop, tmp_path, monkeypatch):
    monkeypatch.setattr("tenure._remote.groups.IDENTITY_CHECK_TIMEOUT_S", HANG_S)
    first, second, third = shop.addresses().split("+")
    name = shop.name_in(2, "wrong")
    copy = ServedGroups(tmp_path / "copy", settings={"cluster": "copy"})
    with tenure.open(tmp_path / "plain", redis="127.0.0.1:0") as plain, copy.spawn(3) as member:
        member.wait_ready()
        lists = {
            third: shop.addresses(),
            f"{first}+{second}": "listed as group . of 2",
            f"{second}+{first}+{third}": "this member is in group",
            f"{first}+{second}+{copy.address(3, 'redis')}": "different stores, 'copy' and 'shop'",
            f"{first}+{second}+{plain.engine.redis_address}": "a store with one group",
        }
        for addresses, reason in lists.items():
            for call in (lambda one: one.lock(name).acquire(), lambda one: asyncio.run(one.aio.set(name, b""))):
                pattern = reason.replace("+", r"\+")
                with tenure.connect(addresses, timeout=HANG_S) as wrong, pytest.raises(InvalidArgument, match=pattern):
                    call(wrong)
        with copy.wire(3) as wire:
            assert (wire.call("DBSIZE"), len(plain)) == (0, 0)
    with shop.wire(3) as wire:
        assert wire.call("KEYS", "wrong*") == []


@pytest.mark.parametrize("is_async", [False, True])
def test_delete_that_fails_after_one_group_has_deleted_keys_has_an_unknown_outcome(tmp_path, is_async):
    def delete():
        if is_async:
            return asyncio.run(store.aio.delete(first, second))
        return store.delete(first, second)

    half = ServedGroups(tmp_path, (1, 1))
    first, second = half.name_in(0), half.name_in(1)
    with half.spawn(1) as member, tenure.connect(half.addresses(), timeout=HANG_S) as store:
        member.wait_ready()
        store[first] = b"open"
        with pytest.raises(Timeout):
            store.delete(first, second, timeout=0.3)
        store._groups.has_resolvers = False  # the call is then split, as during an upgrade
        store.of(second)._groups.backends[0]._timeout_s = 0.1  # only the group that is down gives up soon
        with pytest.raises(OutcomeUnknown, match=r"deleted some keys .*no member.* repeat it"):
            delete()
        assert first not in store
        with pytest.raises(Timeout):  # now the first group changes nothing
            delete()


@pytest.mark.parametrize("is_async", [False, True])
def test_invalidate_that_fails_after_deleting_a_result_has_an_unknown_outcome(store, monkeypatch, is_async):
    async def one_async(number):
        return 1

    def finish(result):
        return asyncio.run(result) if is_async else result

    def fail_after_deleting(data, *command):
        if any(counts):
            raise Timeout("the group has gone")
        counts.append(write(data, *command))
        return counts[-1]

    async def fail_after_deleting_async(data, *command):
        return await asyncio.to_thread(fail_after_deleting, data, *command)

    one = store.cached(ttl=600, name=f"one {is_async}")(one_async if is_async else lambda number: 1)
    for number in range(20):  # some of these results are not in the last group
        finish(one(number))
    counts, write = [], Database.write
    monkeypatch.setattr(Database, "write", fail_after_deleting)
    monkeypatch.setattr(Database, "write_async", fail_after_deleting_async)

    def invalidate_each():
        for number in range(20):
            counts.clear()
            finish(one.invalidate(number))

    with pytest.raises(OutcomeUnknown, match="the group has gone"):
        invalidate_each()


def test_g3_mismatched_stores_are_detected_once_a_second_group_responds(shop, tmp_path, monkeypatch):
    monkeypatch.setattr("tenure._remote.groups.IDENTITY_CHECK_TIMEOUT_S", HANG_S)
    late = ServedGroups(tmp_path, settings={"cluster": "late"})
    addresses = "+".join([shop.address(1, "redis"), *late.addresses().split("+")[1:]])
    name = shop.name_in(0, "stranger")
    with tenure.connect(addresses, timeout=HANG_S) as store:
        assert store.get(name) is None
        with late.spawn(2) as member:
            member.wait_ready()
            for key in (shop.name_in(1), name):
                with pytest.raises(InvalidArgument, match="different stores"):
                    store.increment(key)


def test_client_can_use_other_groups_while_one_is_down(shop):
    first, second, _ = shop.addresses().split("+")
    with tenure.connect([f"{first}+{second}+127.0.0.1:{free_port()}"], timeout=HANG_S) as store:
        assert store.increment(shop.name_in(1, "alone")) == 1


def test_g1_admin_page_never_writes_a_key_to_the_wrong_group(shop, store):
    def switch(address, key):
        body = json.dumps({"database": 0, "key": key.encode().hex(), "expected": "true"}).encode()
        headers = {"Authorization": f"Bearer {ADMIN_TOKEN}", "Content-Type": "application/json"}
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            answer = opener.open(urllib.request.Request(f"{address}page/flag", body, headers), timeout=HANG_S)
        except urllib.error.HTTPError as error:
            answer = error
        with answer:
            return answer.read().decode()

    own, foreign = shop.name_in(1, "flag"), shop.name_in(2, "flag")
    command = [*TENURE, "page", "--url", shop.file, "--of", own, "--port", 0, "--token-file", "admin_token_file"]
    with Process(command, stdout=subprocess.PIPE, text=True, cwd=shop.folder) as page:
        store[own] = store[foreign] = b"true"
        switch(address := page.read_line().strip(), own)
        assert "belongs to another group" in switch(address, foreign)
        assert store.get_many([own, foreign]) == [b"false", b"true"]
    wait_until(lambda: switch(f"http://{shop.address(2, 'admin')}/", foreign) and store[foreign] == b"false")


def test_selecting_a_group_returns_self_for_a_single_group_store(tmp_path):
    with tenure.open(tmp_path) as member, tenure.open("memory://") as memory, tenure.connect("127.0.0.1:1") as client:
        assert all(one.of("{flags}") is one for one in (member, memory, client))


def test_g11_in_process_groups_do_not_enable_cluster_mode(tmp_path):
    with LocalCluster(1, groups=4, directory=tmp_path / "locks") as cluster:
        spread = ShardedCoordinator.over(cluster.engines[1]).kv
        with spread.lock("a"), pytest.raises(SpansGroups, match="may belong to another group"):
            spread.of("{b}").lock("a", timeout=0)
        with spread.of("{b}").lock("{b}a", timeout=0):
            assert spread.lock("{b}a").owner() is not None
    arguments = {"cluster_id": "four", "member_id": 1, "members": {1: f"127.0.0.1:{free_port()}"}, "groups": 4}
    with NativeEngine(KeyValueMachine(), directory=tmp_path / "keys", redis="127.0.0.1:0", **arguments) as engine:
        engine.wait_for_leader(timeout=HANG_S)
        with Wire(int(engine.redis_address.rpartition(":")[2])) as wire:
            assert wire.call("CLIENT", "SETNAME", "first-group") == Status(b"OK")
            assert wire.run("MSET a 1 b 2 c 3 d 4; SELECT 1; PUBLISH a b") == [Status(b"OK"), Status(b"OK"), 0]
            assert b"cluster support disabled" in wire.call("CLUSTER", "SLOTS")
            assert b"Syntax error" in wire.call("HELLO", 3, "GROUP", 0, 4)
        assert engine.state_machine.count() == 4
    assert json.loads((tmp_path / "keys/members").read_text())["version"] == 1
