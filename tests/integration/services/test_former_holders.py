"""What `with` and `acquire` return stays with its own acquisition, however often the lock object is used again."""

import asyncio
import weakref

import pytest
from tests.harness.waiting import collect_garbage

from tenure.errors import InvalidArgument, LockNotHeld
from tenure.testing import Sandbox

KINDS = pytest.mark.parametrize(
    "make",
    [lambda api: api.lock("door"), lambda api: api.elected("door"), lambda api: api.ephemeral("door", b"first")],
    ids=["lock", "role", "ephemeral key"],
)


@pytest.fixture
def box():
    return Sandbox()


def write_under(store, held):
    with store.transaction() as transaction:
        transaction.require(held)
        transaction.increment("writes")


def check_only_the_present_holder_passes(store, lock, former, present):
    assert former.token < present.token == lock.token
    assert former.holder != present.holder == lock.holder
    assert former.lost is not present.lost is lock.lost
    with pytest.raises(LockNotHeld, match="was released"):
        write_under(store, former)
    write_under(store, present)
    write_under(store, lock)
    assert store["writes"] == b"2"


@KINDS
@pytest.mark.parametrize("by_acquire", [False, True])
def test_former_holder_can_neither_write_nor_release(box, make, by_acquire):
    lock = make(box.store)
    if by_acquire:
        former = lock.acquire()
        lock.release()
    else:
        with lock as former:
            pass
    with lock as present:
        with pytest.raises(InvalidArgument, match="not held"):
            former.release()
        check_only_the_present_holder_passes(box.store, lock, former, present)


@KINDS
@pytest.mark.parametrize("by_acquire", [False, True])
def test_former_asyncio_holder_can_neither_write_nor_release(box, make, by_acquire):
    async def main():
        lock = make(box.store.aio)
        if by_acquire:
            former = await lock.acquire()
            await lock.release()
        else:
            async with lock as former:
                pass
        async with lock as present:
            with pytest.raises(InvalidArgument, match="not held"):
                await former.release()
            check_only_the_present_holder_passes(box.store, lock, former, present)

    asyncio.run(main())


def test_deposed_term_stays_lost_after_the_next_election(box):
    role = box.store.elected("door")
    with role as deposed:
        role.revoke(deposed.token, force=True)
        with pytest.raises(LockNotHeld):
            write_under(box.store, deposed)
    with role as term:
        assert (deposed.lost.is_set(), term.lost.is_set(), role.lost.is_set()) == (True, False, False)


def test_former_holder_cannot_set_an_ephemeral_key(box):
    key = box.store.ephemeral("door", b"first")
    with key as former:
        pass
    with key:
        with pytest.raises(LockNotHeld):
            former.set(b"late")
        assert box.store["door"] == b"first"


def test_returned_lock_follows_only_the_acquisitions_that_are_made_through_it(box):
    lock = box.store.lock("door")
    with lock as held:
        pass
    with held:
        write_under(box.store, held)
    held.acquire()
    write_under(box.store, held)
    lock.release()
    with lock, pytest.raises(LockNotHeld):
        write_under(box.store, held)


def test_kept_holder_keeps_no_later_acquisition_alive(box):
    lock = box.store.lock("door")
    with lock as kept:
        pass
    with lock:
        second = weakref.ref(lock._own_acquisition())
    with lock:
        collect_garbage()
        assert second() is None
    assert kept.token < lock.token
