"""A dump holds the state at the time it began, regardless of later writes."""

import random
import threading

import pytest

from tenure._store.store_driver import StoreDriver

from .model import Model


class Member:
    """A leader that commits immediately."""

    def __init__(self, rng: random.Random) -> None:
        self.store = StoreDriver()
        self.store.lead(1, 0)
        self.model = Model(rng)
        self.index = 0

    def commit(self) -> None:
        entry = self.store.entry()
        if entry is not None:
            self.index += 1
            self.store.logged(self.index)
            assert self.store.apply(self.index, 1, entry) == 0

    def change(self, units: int) -> None:
        for _ in range(units):
            self.store.begin_atomic_write()
            self.model.change(self.store)
        self.commit()


def loaded(chunks) -> StoreDriver:
    store = StoreDriver()
    store.load(chunks)
    return store


@pytest.mark.system(keep=4)
@pytest.mark.parametrize("seed", range(30))
def test_dump_is_unaffected_by_later_writes(seed):
    rng = random.Random(seed)
    member = Member(rng)
    member.change(rng.choice([0, 10, 300]))
    cuts = []
    for _ in range(3):  # overlapping dumps
        cuts.append((member.store.dump(rng.choice([1, 100, 5000])), [], dict(member.model.keys), member.store.digest))
        for _ in range(rng.randrange(40)):
            member.change(rng.randrange(5))
            member.store.tidy(rng.randrange(300))
            for dump, chunks, _, _ in cuts:
                if rng.random() < 0.3:
                    chunks.extend(chunk for chunk in [next(dump, None)] if chunk is not None)
    given_up = cuts.pop(rng.randrange(3))
    del given_up
    for dump, chunks, wanted, digest in cuts:
        copy = loaded([*chunks, *dump])
        assert copy.committed() == wanted
        assert copy.digest == digest
    member.change(1)
    assert member.store.committed() == member.model.keys


def test_dump_can_be_read_concurrently_with_apply():
    member = Member(random.Random(2))
    store = member.store
    for number in range(20_000):
        store.begin_atomic_write()
        store.string(0, b"%d" % number, b"old%d" % number)
    member.commit()
    wanted, dump, chunks = store.digest, store.dump(4096), []
    reader = threading.Thread(target=lambda: chunks.extend(dump))
    reader.start()
    number = 0
    while reader.is_alive() or number < 1000:
        number += 1
        store.begin_atomic_write()
        store.drop(0, b"%d" % (number * 7))
        store.string(0, b"%d" % (number * 13 % 30_000), b"new" * (number % 50))
        member.commit()
        store.tidy()
    reader.join()
    copy = loaded(chunks)
    assert copy.digest == wanted
    assert copy.committed()[0, b"7"] == (1, 0, b"old7")


def test_open_dump_survives_loading_another_state():
    """This happens if a member receives a snapshot while sending one."""
    member, other = Member(random.Random(3)), Member(random.Random(4))
    member.change(200)
    other.change(200)
    wanted, dump = dict(member.model.keys), member.store.dump(50)
    chunks = [next(dump)]
    member.store.follow()
    member.store.load(other.store.dump())
    assert member.store.committed() == other.model.keys
    while member.store.tidy():
        pass
    assert loaded([*chunks, *dump]).committed() == wanted


def test_dump_loads_from_any_chunking_and_accepts_later_entries():
    member = Member(random.Random(5))
    member.change(100)
    whole = b"".join(member.store.dump())
    copy = loaded(whole[at : at + 7] for at in range(0, len(whole), 7))
    assert copy.version == member.store.version
    for _ in range(20):
        member.store.begin_atomic_write()
        member.model.change(member.store)
        entry = member.store.entry()
        if entry is not None:
            member.index += 1
            member.store.logged(member.index)
            assert [store.apply(member.index, 1, entry) for store in (member.store, copy)] == [0, 0]
    assert copy.digest == member.store.digest
    assert copy.committed() == member.model.keys


def test_corrupt_dump_is_rejected_and_leaves_the_store_unchanged():
    source = Member(random.Random(6))
    source.change(60)
    whole, wanted = b"".join(source.store.dump()), source.store.digest
    mine = Member(random.Random(7))
    mine.change(20)
    before = dict(mine.model.keys)
    mine.store.follow()
    for hostile in (
        b"",
        whole[:-1],
        whole + b"\0",
        whole[:9],
        b"X" + whole[1:],
        whole[:8] + b"\2" + whole[9:],
        whole * 2,
    ):
        with pytest.raises(ValueError, match="dump"):
            mine.store.load([hostile])
        assert mine.store.committed() == before
    rng = random.Random(8)
    refused = 0
    for _ in range(600):
        damaged = bytearray(whole)
        damaged[rng.randrange(len(whole))] ^= 1 << rng.randrange(8)
        try:
            copy = loaded([bytes(damaged)])
        except ValueError:
            refused += 1
        else:
            assert copy.digest == wanted  # the flip hit a version, the index or the time, which are not hashed
    assert refused > 500
