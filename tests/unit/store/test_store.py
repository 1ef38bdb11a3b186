"""The leader's store, a follower's store and a dict model must agree."""

import random

import pytest

from tenure._store.store_driver import StoreDriver, is_entry

from .model import STRING, Model

HASH = 5


@pytest.mark.system(keep=2)
@pytest.mark.parametrize("seed", range(25))
def test_follower_matches_leader_under_random_writes_and_failovers(seed):
    rng = random.Random(seed)
    leader, follower = StoreDriver(), StoreDriver()
    term, index = 1, 0
    model = Model(rng)
    committed: dict = {}
    in_the_log: list[tuple[int, int, bytes, dict]] = []
    leader.lead(term, index)
    leader.agree(rng.choice([0, 14]))

    for step in range(150):
        logged = model.copy()
        for _ in range(rng.randrange(6)):
            undoable = rng.random() < 0.3
            before = model.copy()
            leader.begin_atomic_write(step * 1000, undoable=undoable)
            for _ in range(rng.randrange(1, 4)):
                model.change(leader)
            if undoable and rng.random() < 0.6:
                leader.undo()
                model.keys = before
                assert leader.head() == before
        entry = leader.entry()
        if entry is None:
            assert model.keys == logged
        elif rng.random() < 0.1:
            leader.refused()
            model.keys = logged
        else:
            assert is_entry(entry)
            index += 1
            leader.logged(index)
            in_the_log.append((index, term, entry, model.copy()))
        for _ in range(rng.randrange(3) if len(in_the_log) < 10 else len(in_the_log)):
            if in_the_log:
                at, of_term, entry, committed = in_the_log.pop(0)
                assert leader.apply(at, of_term, entry) == 0
                assert follower.apply(at, of_term, entry) == 0
                assert leader.digest == follower.digest
        if rng.random() < 0.05:  # leader change: a random prefix of the log survives
            survivors = in_the_log[: rng.randrange(len(in_the_log) + 1)]
            leader.follow()
            for at, of_term, entry, state in survivors:
                assert leader.apply(at, of_term, entry) == 0
                assert follower.apply(at, of_term, entry) == 0
                committed = state
            in_the_log.clear()
            model.keys = dict(committed)
            index = survivors[-1][0] if survivors else index
            term += 1
            leader.lead(term, index)
        leader.tidy(rng.randrange(500))
        if step % 15 == 0:
            assert leader.head() == model.keys
            assert leader.committed() == follower.committed() == committed
            assert leader.ends(0) == sorted((end, k) for (d, k), (_, end, _) in model.keys.items() if end and d == 0)
    third = StoreDriver()
    third.load(follower.dump(rng.randrange(1, 3000)))
    assert third.committed() == committed
    assert third.digest == follower.digest
    for at, of_term, entry, _ in in_the_log:
        assert [store.apply(at, of_term, entry) for store in (leader, follower, third)] == [0, 0, 0]
    committed = in_the_log[-1][3] if in_the_log else committed
    assert third.committed() == leader.committed() == committed
    assert third.digest == follower.digest == leader.digest


@pytest.mark.parametrize("size", [65_000, *range(65_519, 65_529), 3_000_000])
def test_large_entries_do_not_corrupt_the_next_entrys_buffer(size):
    leader, follower = StoreDriver(), StoreDriver()
    leader.lead(1, 0)
    for index, value in enumerate([b"a" * size, b"small", b"b" * size], 1):
        leader.begin_atomic_write()
        leader.string(0, b"refused", b"r" * size)
        leader.entry()
        leader.refused()
        leader.begin_atomic_write(undoable=True)
        leader.string(0, b"undone", b"u" * size)
        leader.undo()
        assert leader.entry() is None
        leader.begin_atomic_write()
        leader.string(0, b"k", value)
        leader.message(0, b"c", b"m")
        entry = leader.entry()
        leader.logged(index)
        assert leader.apply(index, 1, entry) == follower.apply(index, 1, entry) == 0
        assert leader.committed() == follower.committed() == {(0, b"k"): (STRING, 0, value)}


def test_new_effect_kind_is_used_only_once_all_members_support_it():
    sizes = []
    for known in (0, 13, 14):
        leader, follower = StoreDriver(), StoreDriver()
        leader.lead(1, 0)
        leader.agree(known)
        leader.begin_atomic_write()
        for number in range(20):
            leader.element(0, b"a key of thirty bytes or more", HASH, b"field %d" % number, b"value")
        leader.element(1, b"a key of thirty bytes or more", HASH, b"field", b"in another database")
        leader.element(0, b"another key", HASH, b"field", b"value")
        leader.begin_atomic_write()
        leader.element(0, b"another key", HASH, b"field", b"of another unit")
        entry = leader.entry()
        sizes.append(len(entry))
        leader.logged(1)
        assert leader.apply(1, 1, entry) == follower.apply(1, 1, entry) == 0
        assert leader.committed() == follower.committed()
        assert leader.digest == follower.digest
    assert sizes[0] == sizes[1] == sizes[2] + 19 * (3 + len(b"a key of thirty bytes or more"))


@pytest.mark.parametrize("before", [b"", b"\x04\x00\x01k"])
def test_element_continuation_without_a_preceding_element_is_invalid(before):
    assert is_entry(b"\x01\x01" + before)
    assert not is_entry(b"\x01\x01" + before + b"\x0e\x01f\x01v")
