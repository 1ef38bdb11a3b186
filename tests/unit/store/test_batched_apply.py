"""Applying a backlog of entries as one batch must give the same state and the same watch events."""

import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.threads import wait_until_asleep
from tests.harness.waiting import HANG_S, wait_until

from tenure._bench.load import apply_all, evaluated
from tenure._store.machine import KeyValueMachine
from tenure._store.store_driver import StoreDriver
from tenure._store.views.watching import Interest, Watcher, journal_version

from .model import HASH, Model


def logged(seed, count):
    """Return random entries, and the state and digest after each."""
    rng = random.Random(seed)
    leader, model, found = StoreDriver(), Model(rng), []
    leader.lead(1, 0)
    leader.agree(14)
    while len(found) < count:
        leader.begin_atomic_write(len(found) * 1000)
        for _ in range(rng.randrange(1, 4)):
            model.change(leader)
        if (entry := leader.entry()) is not None:
            leader.logged(len(found) + 1)
            assert leader.apply(len(found) + 1, 1, entry) == 0
            found.append((entry, model.copy(), leader.digest))
    return tuple(zip(*found, strict=True))


def tidied(store):
    while store.tidy():
        pass
    return store


@pytest.mark.system(keep=1)
@pytest.mark.parametrize("seed", range(12))
def test_batched_apply_matches_the_leader_and_leaks_no_memory(seed):
    entries, states, digests = logged(seed, 300)
    rng, together, singly, applied = random.Random(seed), StoreDriver(), StoreDriver(), 0
    while applied < len(entries):
        some = entries[applied : applied + rng.choice([1, 2, 7, 100])]
        held, before = together.dump(500), states[applied - 1] if applied else {}
        assert together.apply_together(applied + 1, some) == len(some)
        applied += len(some)
        assert (together.committed(), together.digest) == (states[applied - 1], digests[applied - 1])
        (reader := StoreDriver()).load(held)
        assert reader.committed() == before, "a state that a reader holds was changed in place"
    del held
    for store in (together, singly):
        for index, entry in enumerate(entries if store is singly else (), 1):
            assert store.apply(index, 1, entry) == 0
        store.lead(2, len(entries))
        store.begin_atomic_write()
        for database in (0, 3, 16):
            store.flush(database)
        last = store.entry()
        store.logged(len(entries) + 1)
        assert store.apply(len(entries) + 1, 2, last) == 0
    assert tidied(together).bytes_in_use == tidied(singly).bytes_in_use


def entry_of(change):
    leader = StoreDriver()
    leader.lead(1, 0)
    leader.begin_atomic_write()
    change(leader)
    return leader.entry()


HALF_UNKNOWN = entry_of(lambda store: store.string(0, b"half", b"")) + b"\x7f"
WRONG_TYPE = entry_of(lambda store: store.element(0, b"text", HASH, b"field"))


def test_entry_with_an_unknown_effect_is_rolled_back():
    store = StoreDriver()
    assert store.apply(1, 1, HALF_UNKNOWN) != 0
    assert store.head() == store.committed() == {}


@pytest.mark.parametrize("bad", [HALF_UNKNOWN, WRONG_TYPE])
def test_failing_entry_rolls_back_the_whole_batch(bad):
    """The member then applies the entries one by one, and stops at the bad one."""
    entries, states, digests = logged(1, 40)
    text = entry_of(lambda store: store.string(0, b"text", b"value"))
    store = StoreDriver()
    assert store.apply_together(1, entries[:20]) == 20
    in_use = tidied(store).bytes_in_use
    assert store.apply_together(21, (*entries[20:], text, bad)) == 0
    assert store.head() == store.committed() == states[19]
    assert (store.digest, tidied(store).bytes_in_use) == (digests[19], in_use)
    assert [store.apply(index, 1, entry) for index, entry in enumerate(entries[20:], 21)] == [0] * 20
    assert store.digest == digests[-1]


def test_batched_apply_applies_one_entry_even_past_its_deadline():
    entries, states, _ = logged(2, 5)
    store = StoreDriver()
    assert store.apply_together(1, entries, 0) == 1
    assert store.committed() == states[0]


def test_leader_does_not_reapply_entries_it_evaluated():
    leader = StoreDriver()
    leader.lead(1, 0)
    leader.begin_atomic_write()
    leader.splice(0, b"key", 0, 0, b"once")
    entry = leader.entry()
    leader.logged(1)
    assert leader.apply_together(1, (entry,)) == 0
    assert leader.committed() == {}
    assert leader.apply(1, 1, entry) == 0
    assert leader.committed()[0, b"key"][2] == b"once"


def test_a_watcher_gets_every_change_with_its_own_version():
    def seen(*, singly):
        machine = KeyValueMachine()
        watcher = Watcher(machine, 0)
        apply_all(machine, evaluated(600, value_bytes=8, key_space=20), singly=singly)
        return watcher.take(), machine.index, machine.state_hash

    changes, index, _ = together = seen(singly=False)
    assert [change[0] for change in changes] == list(range(1, 601))
    assert index == 600
    assert together == seen(singly=True)


def test_batched_apply_wakes_a_waiting_watcher():
    machine = KeyValueMachine()
    interest = Interest(machine)
    interest.add(b"")
    with ThreadPoolExecutor(1) as pool:
        thread_id = pool.submit(threading.get_native_id).result()
        woken = pool.submit(interest.wait, interest.round, 3 * HANG_S)
        wait_until(woken.running)
        wait_until_asleep(thread_id)
        apply_all(machine, evaluated(100, value_bytes=8, key_space=20))
        assert journal_version(machine) == 100
        assert woken.result(HANG_S)
