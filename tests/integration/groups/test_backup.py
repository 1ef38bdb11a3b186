"""One backup holds all groups and no half transaction, whether they run in one process or in several."""

import asyncio
import contextlib
import io
import itertools
import json
import threading
import zipfile
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.group_commands import LONGEST, restored_items, run
from tests.harness.local_cluster import LocalCluster
from tests.harness.served_groups import ServedGroups
from tests.harness.timing import FAILOVER, SHORT_PROMISES
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.groups.recovery import recover

from tenure._api.codec import locks, pin
from tenure._api.cross_group import two_phase_commit
from tenure.admin import backup_of_groups
from tenure.coordinator import ShardedCoordinator
from tenure.errors import Timeout
from tenure.migration import backup, backup_lock

ACCOUNTS = [f"account/{number}" for number in range(12)]


@contextlib.contextmanager
def transferring(store):
    """Open the accounts, and move money between them during the block. Yields a function that awaits more transfers."""
    store.set_many(dict.fromkeys(ACCOUNTS, b"100"))
    is_over, done = threading.Event(), []

    def transfer(transaction, source, target):
        transaction.increment(source, -1)
        transaction.increment(target, 1)

    def teller(distance):
        for source, target in itertools.cycle(zip(ACCOUNTS, ACCOUNTS[distance:], strict=False)):
            if is_over.is_set():
                return
            done.append(store.run(lambda one, s=source, t=target: transfer(one, s, t), timeout=HANG_S))

    def await_more():
        wanted = len(done) + 10
        wait_until(lambda: len(done) >= wanted or any(future.done() for future in tellers))

    with ThreadPoolExecutor(3) as pool:
        tellers = [pool.submit(teller, distance) for distance in (1, 2, 5)]
        try:
            yield await_more
        finally:
            is_over.set()
        for future in tellers:
            future.result()


def total(items):
    return sum(int(items[key.encode()]) for key in ACCOUNTS)


@pytest.fixture
def host():
    with LocalCluster(1, groups=4) as cluster:
        yield cluster.engines[1], ShardedCoordinator.over(cluster.engines[1])


def save(engine, file):
    with file.open("wb") as output:
        backup.take_backup(engine, HANG_S).write(output)
    return file


def backends_of(coordinator):
    return coordinator.kv._groups.backends


# ---------------------------------------------------------------------------------------------------------- one process


def test_backups_of_a_busy_host_hold_whole_transfers(host, tmp_path):
    engine, coordinator = host
    with transferring(coordinator.kv) as await_more:
        files = [await_more() or save(engine, tmp_path / str(number)) for number in range(8)]
    assert [total(restored_items(file, tmp_path)) for file in files] == [1200] * 8


@pytest.mark.parametrize("mishap", ["a lock is lost", "a snapshot begins late"])
def test_backup_starts_again_if_a_transaction_gets_between_its_snapshots(host, tmp_path, monkeypatch, mishap):
    engine, coordinator = host
    store, last = coordinator.kv, engine.groups[-1]
    store.set_many(dict.fromkeys(ACCOUNTS, b"100"))
    request, wait, has_happened = last._request_snapshot, last._await_snapshot, []

    acquire, taken = backup_lock.BackupLock.acquire, []
    monkeypatch.setattr(backup_lock.BackupLock, "acquire", lambda lock: (taken.append(lock), acquire(lock)))

    def move_all_money():
        has_happened.append(True)
        store.set_many(dict.fromkeys(ACCOUNTS, b"0") | {ACCOUNTS[0]: b"1200"})

    def request_after_losing_the_locks(deadline_ns):
        if not has_happened:
            for group in engine.groups[:-1]:
                group._await_snapshot(group._request_snapshot(deadline_ns), deadline_ns)
            taken[0].ask_all(locks.RELEASE)
            move_all_money()
        return request(deadline_ns)

    def begin_late(index, deadline_ns):
        if not has_happened:
            move_all_money()
            request(deadline_ns)
        return wait(index, deadline_ns)

    if mishap == "a lock is lost":
        monkeypatch.setattr(last, "_request_snapshot", request_after_losing_the_locks)
    else:
        monkeypatch.setattr(
            last, "_request_snapshot", lambda at: request(at) if has_happened else last.status().applied_index
        )
        monkeypatch.setattr(last, "_await_snapshot", begin_late)
    items = restored_items(save(engine, tmp_path / "backup"), tmp_path)
    assert (items[ACCOUNTS[0].encode()], total(items)) == (b"1200", 1200)


def abandon_after_deciding(store, monkeypatch):
    """Open the accounts with a client that never sends FINISH, so that all groups but one have only prepared parts."""
    with monkeypatch.context() as patched:
        patched.setattr(two_phase_commit.Attempt, "_finish", lambda *_, **__: asyncio.sleep(0))
        store.set_many(dict.fromkeys(ACCOUNTS, b"100"))


def test_backup_waits_for_the_transaction_of_a_dead_client(host, monkeypatch):
    engine, coordinator = host
    abandon_after_deciding(coordinator.kv, monkeypatch)
    backup.take_backup(engine, HANG_S).write(io.BytesIO())
    assert not any(pin(group.state_machine.view).has_claims() for group in engine.groups)


def test_newer_snapshots_do_not_replace_those_of_the_backup(host, tmp_path):
    engine, coordinator = host
    coordinator.kv.set_many(dict.fromkeys(ACCOUNTS, b"100"))
    taken = backup.take_backup(engine, HANG_S)
    for _ in range(3):  # a member keeps only two snapshots
        coordinator.kv.set_many(dict.fromkeys(ACCOUNTS, b"0"))
        engine.groups[1].take_snapshot()
    with (tmp_path / "backup").open("wb") as output:
        taken.write(output)
    assert total(restored_items(tmp_path / "backup", tmp_path)) == 1200


def test_only_transactions_over_groups_wait_for_a_backup(host):
    _, coordinator = host
    store = coordinator.kv
    with backup_lock.between_transactions(backends_of(coordinator), HANG_S):
        store.set_many({"{one}/a": b"1", "{one}/b": b"2"})
        with pytest.raises(Timeout):
            store.set_many(dict.fromkeys(ACCOUNTS, b"1"), timeout=0.3)
        assert len(store) == 2
    store.set_many(dict.fromkeys(ACCOUNTS, b"1"))


def test_simultaneous_backups_all_succeed(host):
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda _: backup.take_backup(host[0], HANG_S).write(io.BytesIO()), range(3)))


# --------------------------------------------------------------------------------------------------- separate processes


@pytest.fixture(scope="module")
def saved(shop, tmp_path_factory):
    """Backups that were made during transfers."""
    files = [tmp_path_factory.mktemp("saved") / "backup" for _ in range(4)]
    with shop.connect() as store, transferring(store) as await_more:
        for file in files:
            await_more()
            assert "saved cluster shop with 3 groups" in run("backup", file, "--url", shop.file, *LONGEST)
            assert list(file.parent.iterdir()) == [file]
    return files


@pytest.mark.long
def test_backups_of_busy_processes_hold_whole_transfers(saved):
    assert [total(restored_items(file, file.parent, groups=3)) for file in saved] == [1200] * 4


@pytest.mark.long
def test_all_groups_are_restored_from_one_file_and_run_transactions(saved, tmp_path):
    copy = ServedGroups(tmp_path, (1, 2, 1), config=FAILOVER)
    for group, ids in enumerate(copy.groups):
        for id in ids:
            members = ",".join(map(str, ids))
            said = run("restore", saved[0], tmp_path / str(id), "--group", group, "--id", id, "--members", members)
            assert f"This is group {group} of 3. Restore every group from this file." in said
    with copy, copy.connect() as store:
        assert total(dict(store.items())) == 1200
        store.set_many(dict.fromkeys(ACCOUNTS, b"0"))


def test_restore_needs_a_group_that_the_file_has(saved, shop, tmp_path):
    for group in ((), ("--group", 3)):
        assert "0 to 2, as --group" in run("restore", saved[0], tmp_path / "data", *group, exit_code=1)
    token = ("--token-file", shop.folder / "admin_token_file")
    run("backup", one := tmp_path / "one", "--admin", shop.address(1, "admin"), *token, *LONGEST)
    assert "holds only group 0 of 3" in run("restore", one, tmp_path / "data", "--group", 1, exit_code=1)
    assert not (tmp_path / "data").exists()


def test_damage_in_any_group_stops_every_restore(saved, tmp_path):
    whole = saved[0].read_bytes()
    with zipfile.ZipFile(saved[0]) as archive:
        assert json.loads(archive.read("manifest.json"))["format"] == 3  # earlier releases reject this format
        at = archive.getinfo("group-2.backup").header_offset + 100
    (tmp_path / "damaged").write_bytes(whole[:at] + bytes(20) + whole[at + 20 :])
    assert "not an intact backup" in run("restore", tmp_path / "damaged", tmp_path / "data", "--group", 0, exit_code=1)


def test_backup_of_one_group_has_no_claims_that_nobody_would_resolve(shop, tmp_path, monkeypatch):
    token = ("--token-file", shop.folder / "admin_token_file")
    with shop.connect() as store:
        store.delete(*ACCOUNTS)
        abandon_after_deciding(store, monkeypatch)
        run("backup", file := tmp_path / "one", "--admin", shop.address(1, "admin"), *token, *LONGEST)
    assert restored_items(file, tmp_path, groups=1) == {
        key.encode(): b"100" for key in ACCOUNTS if shop.group_of(key) == 0
    }


@pytest.mark.long
def test_backup_uses_another_member_but_needs_every_group(tmp_path, monkeypatch):
    file = tmp_path / "saved" / "backup"
    file.parent.mkdir()
    with ServedGroups(tmp_path, (3, 1), config=FAILOVER) as shop:
        shop.kill(1)
        download, broken = backup_of_groups.download, []

        def break_once(address, *arguments, **fields):
            with contextlib.closing(download(address, *arguments, **fields)) as chunks:
                if address == shop.address(2, "admin"):
                    broken.append(address)
                    yield next(chunks)
                else:
                    yield from chunks

        monkeypatch.setattr(backup_of_groups, "download", break_once)
        shop.leader_of(0)
        run("backup", file, "--url", shop.file, *LONGEST)
        assert len(broken) <= 1
        file.unlink()
        shop.kill(4)
        assert "no member of group 1 of 2 answers" in run(
            "backup", file, "--url", shop.file, "--timeout", 1, exit_code=1
        )
    assert not list(file.parent.iterdir())


@pytest.mark.long
def test_backup_includes_a_recovered_group_and_a_full_one(tmp_path):
    with ServedGroups(tmp_path, (1, 1), config=SHORT_PROMISES) as shop:
        with shop.connect() as store:
            store.set_many(dict.fromkeys(ACCOUNTS, b"100"))
        with shop.wire(1) as wire:
            wire.call("CONFIG", "SET", "maxmemory", 1)
        shop.kill(2)
        shop.arguments[2] += recover(shop, 2)
        shop.start(2)
        run("backup", tmp_path / "backup", "--url", shop.file, *LONGEST)
    assert total(restored_items(tmp_path / "backup", tmp_path, groups=2)) == 1200
