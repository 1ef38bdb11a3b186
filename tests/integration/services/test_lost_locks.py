"""How a `with` block ends once its lock or permit is lost, and which entry an `ExitStack` ends."""

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.waiting import collect_garbage

from tenure._services.locks import acquisitions
from tenure.errors import LockHeld, LockLost
from tenure.testing import Sandbox

TTL_S = 3600
KINDS = pytest.mark.parametrize(
    "make",
    [lambda api: api.lock("door", ttl=TTL_S), lambda api: api.semaphore("door", 1, ttl=TTL_S)],
    ids=["lock", "semaphore"],
)


@pytest.fixture
def box():
    return Sandbox()


@pytest.fixture
def pause(monkeypatch):
    """A function that makes it look as if the process had been paused for a whole TTL."""
    now_s = acquisitions.now_s
    return lambda: monkeypatch.setattr(acquisitions, "now_s", lambda: now_s() + TTL_S)


def revoke(box, thing, held):
    assert thing.revoke(held.token, force=True)
    box.advance(1)  # the next renewal


@KINDS
def test_block_of_a_paused_holder_raises_and_releases(store, make, pause, monkeypatch):
    with pytest.raises(LockLost, match=r"'door' was lost while in use.*was paused"), make(store):
        pause()
    monkeypatch.undo()
    make(store).acquire(timeout=0).release()


@KINDS
@pytest.mark.parametrize("form", ["with", "decorator", "stack"])
def test_async_block_raises_in_every_form(box, make, pause, form):
    async def work():
        pause()

    async def use(thing):
        if form == "decorator":
            await thing(work)()
        elif form == "with":
            async with thing:
                await work()
        else:
            async with contextlib.AsyncExitStack() as stack:
                await stack.enter_async_context(thing)
                await work()

    with pytest.raises(LockLost):
        asyncio.run(use(make(box.store.aio)))


@KINDS
def test_revoked_block_raises_and_the_object_can_be_used_again(box, make):
    thing = make(box.store)
    with pytest.raises(LockLost, match="revoked"), contextlib.ExitStack() as stack:
        revoke(box, thing, stack.enter_context(thing))
    with thing as held:
        assert not held.lost.is_set()


@KINDS
def test_exception_of_the_block_is_not_replaced(box, make, pause):
    with pytest.raises(KeyError), make(box.store):  # noqa: PT012
        pause()
        raise KeyError


@KINDS
def test_block_ends_quietly_after_an_early_release(box, make, pause):
    with make(box.store) as held:
        held.release()
        pause()
        assert not held.lost.is_set()


@KINDS
def test_block_that_closes_its_store_ends_quietly(store, make):
    with make(store) as held:
        store.close()
        assert held.lost.is_set()


def test_lost_role_ends_quietly(box):
    with box.store.elected("scheduler") as term:
        revoke(box, term, term)
        assert term.lost.is_set()


@KINDS
def test_stack_leaves_alone_what_another_thread_acquired_after_an_early_release(box, make):
    thing = make(box.store)
    with ThreadPoolExecutor(1) as pool, contextlib.ExitStack() as stack:
        stack.enter_context(thing).release()
        other = pool.submit(thing.acquire).result()
    with pytest.raises(LockHeld):
        make(box.store).acquire(timeout=0)
    other.release()


def test_stacks_end_their_own_permits_in_any_order_and_thread(box):
    semaphore, stacks = box.store.semaphore("door", 2), [contextlib.ExitStack(), contextlib.ExitStack()]
    permits = [stack.enter_context(semaphore) for stack in stacks]
    collect_garbage()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(stacks[1].close).result()
    assert [owner.token for owner in semaphore.owners()] == [permits[0].token]
    stacks[0].close()
    assert semaphore.owners() == []
