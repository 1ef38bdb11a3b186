"""A shared member restarts when its settings or installation change, or its keeper's service stops."""

import enum
import os
import pickle
import shutil
import signal
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.harness.ports import free_addresses, free_port
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import OPEN, keepers, mapped_stores

import tenure
from tenure._shared import link
from tenure._storage.directory import identity_of
from tenure.errors import InvalidArgument, OutcomeUnknown, TooLarge

SMALL = tenure.Config(call_timeout_s=HANG_S, max_unit_bytes=1000)


def is_small(store):
    """Whether the member runs with `SMALL`."""
    try:
        store.set("probe", bytes(2000), timeout=HANG_S)
    except TooLarge:
        return True
    except OutcomeUnknown as error:  # the first attempt went to the previous holder
        return isinstance(error.__cause__, TooLarge)
    return False


def starts(directory):
    return identity_of(directory)[2]


def installed_copy(folder):
    """Return the launcher of a worker that runs a copy of this installation."""
    source = Path(tenure.__file__).parent

    def copy(file, target):
        os.symlink(file, target) if file.endswith(".so") else shutil.copy2(file, target)  # noqa: PTH211

    shutil.copytree(source, folder / "tenure", copy_function=copy)
    return ["env", f"PYTHONPATH={folder}"]


@pytest.mark.long
def test_new_settings_apply_after_the_last_old_process_exits(worker, directory, caplog):
    old = [worker(), worker()]
    given = "config=tenure.Config(call_timeout_s=HANG_S), redis='127.0.0.1:0', redis_password='sesame'"
    for one in old:
        one.do(f"store = tenure.open(directory, shared=True, {given})")
    bystander = worker()
    bystander.do("from tenure._shared import link; link.TAKEOVER_DELAY_S = HANG_S; " + OPEN)
    with tenure.open(directory, shared=True, config=SMALL) as store:
        assert "max_unit_bytes is 1000 here" in caplog.text
        changes = store.watch("n")
        old[0].finish()
        assert store.increment("n") == 1
        assert not is_small(store)
        old[1].finish()
        wait_until(lambda: is_small(store))
        assert bystander.do("store.increment('n')") == 2
        assert [next(changes).value, next(changes).value] == [b"1", b"2"]
        with tenure.connect(store.engine.redis_address, password="sesame") as client:
            assert client["n"] == b"2"
    assert starts(directory) == 3


def test_member_restarts_only_once_if_the_holder_is_the_last_old_process(holder, directory):
    with tenure.open(directory, shared=True, config=SMALL) as store:
        holder.finish()
        assert is_small(store)
        assert starts(directory) == 2


def test_settings_of_the_newest_process_apply_after_the_holder_is_killed(holder, worker, directory):
    between = worker()
    between.do("store = tenure.open(directory, shared=True, config=tenure.Config(max_unit_bytes=5000))")
    with tenure.open(directory, shared=True, config=SMALL) as store:
        holder.kill()
        wait_until(lambda: is_small(store))


def test_short_lived_open_with_different_settings_does_not_reconfigure_the_member(directory):
    with tenure.open(directory, shared=True) as service:
        with tenure.open(directory, shared=True, config=SMALL) as command:
            assert not is_small(command)
        assert not is_small(service)
        assert starts(directory) == 1


def test_frozen_process_with_old_settings_delays_reconfiguration_after_takeover(holder, worker, directory):
    stopped = worker()
    stopped.do("store = tenure.open(directory, shared=True, config=tenure.Config(call_timeout_s=HANG_S))")
    with tenure.open(directory, shared=True, config=SMALL) as store:
        stopped.freeze()
        holder.kill()
        holder.wait()
        store.increment("n")
        tenure.open(directory, shared=True, cluster="tenure").close()  # makes the holder recheck the settings
        stopped.resume()
        assert stopped.do("store.increment('n')") == 2
        assert (is_small(store), starts(directory)) == (False, 2)


def test_unpickled_store_does_not_block_reconfiguration(directory):
    old = tenure.open(directory, shared=True, config=tenure.Config(call_timeout_s=HANG_S))
    with old, pickle.loads(pickle.dumps(old)) as copy, tenure.open(directory, shared=True, config=SMALL):
        assert not is_small(copy)
        old.close()
        wait_until(lambda: is_small(copy))


def test_new_members_argument_does_not_change_the_membership(worker, directory):
    addresses = free_addresses([1, 2, 3])
    old = worker()
    old.do(f"store = tenure.open(directory, shared=True, cluster='shop', members={ {1: addresses[1]} })")
    with tenure.open(directory, shared=True, members=addresses, config=SMALL) as store:
        old.finish()
        assert is_small(store)
        assert [one.id for one in store.engine.configuration().members] == [1]


@pytest.mark.parametrize("name", ["redis", "admin"])
def test_unusable_settings_are_tried_once_per_deployment(holder, directory, caplog, name):
    with socket.create_server(("127.0.0.1", port := free_port())) as squatter:
        given = {name: f"127.0.0.1:{port}"}
        with tenure.open(directory, shared=True, config=SMALL, **given) as store:
            holder.finish()
            assert not is_small(store)
            wait_until(
                lambda: any(one.levelname == "ERROR" and str(port) in one.getMessage() for one in caplog.records)
            )
            keeper = store.holder_pid
            with tenure.open(directory, shared=True, **given):
                assert "could not be opened with the new arguments" in caplog.text
            assert (store.increment("n"), store.holder_pid) == (1, keeper)
            squatter.close()
            with tenure.open(directory, shared=True, config=SMALL, **given, cluster="tenure") as later:
                store.close()
                wait_until(lambda: is_small(later))
                socket.create_connection(("127.0.0.1", port)).close()


def test_non_builtin_argument_types_are_converted_or_rejected(holder, directory):
    names = enum.StrEnum("Names", ["tenure"])
    with tenure.open(directory, shared=True, cluster=names.tenure) as store:
        for name, value in {"redis": Path("socket"), "config": 5}.items():
            with pytest.raises(InvalidArgument, match=f"^{name}: "):
                tenure.open(directory, shared=True, **{name: value})
        assert store.holder_pid == holder.pid


def test_handover_applies_each_write_once_and_keeps_locks(directory, caplog):
    counts, over = [], threading.Event()

    def count():
        while not over.is_set():
            counts.append(store.increment("n", timeout=HANG_S))

    former = mapped_stores()
    with tenure.open(directory, shared=True) as store, store.lock("job", ttl=100) as lock, ThreadPoolExecutor() as pool:
        own = mapped_stores() - former
        running = [pool.submit(count) for _ in range(3)]
        try:
            wait_until(lambda: len(counts) > 50)
            store._backend.link()._holder.hand_over("a test says so")
            wait_until(lambda: [store.holder_pid] == keepers(directory))
        finally:
            over.set()
        for one in running:
            one.result()
        assert not lock.lost.is_set()
        assert own
        assert not own & mapped_stores()
    assert sorted(counts) == list(range(1, len(counts) + 1))
    assert "is being reopened because a test says so" in caplog.text


@pytest.mark.parametrize("end", ["processes", "files"])
def test_keeper_from_an_old_installation_is_replaced(holder, worker, directory, tmp_path, end):
    old = worker(installed_copy(tmp_path / "release"))
    old.do(OPEN)
    holder.finish()
    old.do("store.increment('n')")
    with tenure.open(directory, shared=True) as store:
        former = store.holder_pid
        if end == "files":
            shutil.rmtree(tmp_path / "release")
        else:
            old.finish()
        wait_until(lambda: store.holder_pid != former)
        assert b"/release" not in Path(f"/proc/{store.holder_pid}/environ").read_bytes()
        assert store.increment("n") == 2
        assert starts(directory) == 3


def test_on_sigterm_another_service_starts_the_next_keeper(holder, worker, directory, monkeypatch):
    ending = worker()
    ending.do(OPEN)
    holder.finish()
    former = ending.do("store.increment('n'); store.holder_pid")
    ending.do("from tenure._shared import link; link.TAKEOVER_DELAY_S = HANG_S")
    monkeypatch.setattr(link, "this_service", lambda: "another service")
    with tenure.open(directory, shared=True) as store:
        os.kill(former, signal.SIGTERM)
        wait_until(lambda: former not in keepers(directory))
        assert ending.do("store.increment('n')") == 2
        assert f"PPid:\t{os.getpid()}\n" in Path(f"/proc/{store.holder_pid}/status").read_text()


def test_keeper_exits_on_sigterm_even_if_its_workers_stay_attached(holder, store, directory):
    holder.finish()
    store.increment("n")
    os.kill(former := store.holder_pid, signal.SIGTERM)
    wait_until(lambda: former not in keepers(directory))
    assert store.increment("n") == 2
