"""Semaphores among many callers, and revocations. The suite of store calls has both over every way."""

from __future__ import annotations

import asyncio
import contextlib
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from click.testing import CliRunner
from tests.harness.product_timeouts import long_grace_for_locks  # noqa: F401 - a fixture
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._api.codec import locks
from tenure._api.holders import holders_command
from tenure._api.locks import admission, revocation
from tenure._api.locks.claims import DISMISSED, SEMAPHORE
from tenure._api.repetitions import as_repetition
from tenure._dev.redis_driver import RedisDriver
from tenure.cli.app import app
from tenure.errors import Closed, InvalidArgument, LockHeld, Refused
from tenure.testing import Sandbox

LONG_S = 10 * HANG_S


@pytest.fixture
def sandbox():
    return Sandbox()


@pytest.fixture
def patient_queue(monkeypatch):
    monkeypatch.setattr(admission, "QUEUE_TTL_S", LONG_S)


def has_waiters(semaphore):
    terms = semaphore._terms
    return admission.listing_from(terms, terms.backend.query(admission.listing_command(terms), None)).has_waiters


def test_threads_of_three_members_fill_it_and_never_exceed_it(cluster):
    stores, inside, tokens, sizes = list(cluster.stores.values()), set(), [], []
    semaphores, full = [one.semaphore("crowd", 3, ttl=LONG_S) for one in stores], threading.Barrier(3)

    def work(number):
        with semaphores[number % 3] as permit:
            inside.add(permit.token)
            full.wait(HANG_S)
            sizes.append(len(inside))
            tokens.append(permit.token)
            inside.remove(permit.token)

    with ThreadPoolExecutor(9) as pool:
        list(pool.map(work, range(27)))
    assert (max(sizes), len(set(tokens)), semaphores[0].owners()) == (3, 27, [])


def test_of_simultaneous_callers_that_do_not_wait_exactly_its_size_enter(sandbox):
    async def main():
        semaphore = sandbox.store.aio.semaphore("burst", 3, ttl=LONG_S, timeout=0)
        results = await asyncio.gather(*(semaphore.acquire() for _ in range(8)), return_exceptions=True)
        assert [type(one) for one in results] == [tenure.AsyncPermit] * 3 + [LockHeld] * 5
        for _ in range(3):
            await semaphore.release()
        assert await semaphore.owners() == []

    asyncio.run(main())


@pytest.mark.usefixtures("patient_queue")
def test_waiters_enter_in_order_and_larger_sizes_do_not_overtake(sandbox):
    store, order = sandbox.store, []

    def work(number, size):
        with store.semaphore("order", size, ttl=LONG_S):
            order.append(number)

    def count_queued():
        return sum(locks.kind_of(one) == locks.TAKE for one in dict(store._backend.group().machine._waiting).values())

    large = store.semaphore("order", 5, ttl=LONG_S)
    with ThreadPoolExecutor(4) as pool, large:
        for number in range(4):
            pool.submit(work, number, 1)
            wait_until(lambda number=number: has_waiters(large) and count_queued() == number)
        with pytest.raises(LockHeld):
            large.acquire(timeout=0)
        assert order == []
    assert order == [0, 1, 2, 3]


def test_a_later_holder_of_a_larger_size_counts():
    def permits(*sizes):
        return [admission.held_from([b"s\0%d:0" % size, token, 0, 0, b""]) for token, size in enumerate(sizes)]

    assert [admission.count_ahead(permits(*sizes), 1, 2) for sizes in ((2, 2, 2), (2, 2, 5))] == [1, 2]


@pytest.mark.usefixtures("patient_queue")
def test_a_waiter_that_is_cancelled_or_times_out_leaves_nothing(sandbox):
    async def main():
        semaphore = sandbox.store.aio.semaphore("left", 1, ttl=LONG_S)
        async with semaphore:
            with pytest.raises(LockHeld, match="the semaphore 'left' is full"):
                await semaphore.acquire(timeout=0.05)
            assert not has_waiters(semaphore)
            waiter = asyncio.create_task(semaphore.acquire())
            await asyncio.to_thread(wait_until, lambda: has_waiters(semaphore))
            waiter.cancel()
            await asyncio.to_thread(wait_until, lambda: not has_waiters(semaphore))
        assert await semaphore.owners() == []

    asyncio.run(main())


def test_a_blocking_wait_that_would_stop_the_holders_is_refused(sandbox):
    async def main():
        permit = await asyncio.create_task(sandbox.store.aio.semaphore("loop", 1, ttl=LONG_S).acquire())
        with pytest.raises(InvalidArgument, match=r"aio\.semaphore"):
            sandbox.store.semaphore("loop", 1).acquire()
        await permit.release()

    asyncio.run(main())


def test_each_exit_gives_back_its_own_permit(sandbox):
    semaphore = sandbox.store.semaphore("exits", 3, ttl=LONG_S)

    def holding():
        with semaphore as permit:
            yield permit.token

    first, second = holding(), holding()
    _, kept = next(first), next(second)
    with contextlib.ExitStack() as stack:
        stacked = stack.enter_context(semaphore)
        next(first, None)
        assert [one.token for one in semaphore.owners()] == [kept, stacked.token]
    assert semaphore(lambda: len(semaphore.owners()))() == 2
    next(second, None)
    assert semaphore.owners() == []
    for release in (stacked.release, semaphore.release):
        with pytest.raises(InvalidArgument, match="once for each"):
            release()


def test_names_are_apart_and_bad_arguments_are_refused(sandbox):
    store = sandbox.store
    with store.lock("a"), store.semaphore(b"a\0", 1), store.semaphore(b"a\0b", 1), store.semaphore("a", 1, timeout=0):
        pass
    for size in (0, 1001, True, 2.0, None):
        with pytest.raises(InvalidArgument, match="size"):
            store.semaphore("a", size)
    for token in (-1, 1 << 64, "5", None):
        for one in (store.lock("a"), store.semaphore("a", 1)):
            with pytest.raises(InvalidArgument, match="token"):
                one.revoke(token)


def test_closing_ends_the_waiters_and_frees_the_permits(cluster, addresses):
    with ThreadPoolExecutor(2) as pool:
        with tenure.connect(addresses, timeout=HANG_S) as store:
            semaphore = store.semaphore("closing", 1, ttl=LONG_S)
            permit, waiters = semaphore.acquire(), [pool.submit(semaphore.acquire) for _ in range(2)]
            wait_until(lambda: has_waiters(semaphore))
        assert permit.lost.is_set()
        assert [type(one.exception(HANG_S)) for one in waiters] == [Closed, Closed]
    wait_until(lambda: cluster.leader.semaphore("closing", 1).owners() == [])


@pytest.mark.parametrize("note", [b"", b"1@host", b"1@host\n", b"x" * 1024])
@pytest.mark.parametrize("was_repeated", [False, True])
def test_the_stores_rules_for_a_revoked_holder(sandbox, note, was_repeated):
    backend = sandbox.store._backend

    def ask(kind, holder, ttl_ms=0):
        return locks.decode(backend.send(locks.encode(kind, b"stuck", holder, ttl_ms), None))

    take = locks.encode(locks.TAKE, b"stuck", 7, 1_000_000, 0, note)
    token = locks.decode(backend.send(as_repetition(take) if was_repeated else take, None))
    sandbox.advance(400)
    assert [ask(locks.REVOKE, token + 1), ask(locks.REVOKE, token), ask(locks.REVOKE, token)] == [0, token, token]
    assert [ask(locks.KEEP, 7, 5_000_000), ask(locks.TAKE, 8, 1000), ask(locks.GIVE_BACK, 8)] == [0, 0, 0]
    for request in (take, as_repetition(take), take):
        assert backend.send(request, None) == (DISMISSED if note.endswith(b"\n") else b"\0")
    ((_, _, left_ms),) = backend.query([b"TENURE.LOCKS"], None)
    assert 600_000 - 1000 * HANG_S < left_ms <= 600_000
    assert ask(locks.GIVE_BACK, 7) == token
    assert ask(locks.TAKE, 8, 1000) > token


def test_revoking_waits_for_the_level(sandbox):
    with sandbox.store.lock("early", ttl=LONG_S) as lock:
        sandbox.store._backend.group().machine._host.agree(16)  # that of 01a181e4
        with pytest.raises(Refused, match="upgrade_trial_s"):
            lock.revoke(lock.token)
        sandbox.advance(2 * LONG_S)
        assert (lock.lost.is_set(), lock.owner().token) == (False, lock.token)


def test_a_leader_that_knows_no_revocations_is_named_as_the_cause(addresses, monkeypatch):
    monkeypatch.setattr(revocation, "request_for", lambda name, token: locks.encode(locks.REVOKE, name, token) + b"?")
    with tenure.connect(addresses, timeout=HANG_S) as store, pytest.raises(Refused, match=r"^the leader does not know"):
        store.lock("early").revoke(1)


def test_a_revoked_holder_is_told_before_the_next_one_enters(cluster):
    with cluster.leader.lock("hung", ttl=1) as hung:
        cluster.followers[0].lock("hung").revoke(hung.token)
        with cluster.followers[1].lock("hung", timeout=HANG_S) as successor:
            assert hung.lost.is_set()
            assert successor.token > hung.token


def test_the_sandbox_tells_a_revoked_holder_when_time_passes(sandbox):
    with (semaphore := sandbox.store.semaphore("hung", 1, ttl=LONG_S)) as permit:
        assert semaphore.revoke(permit.token)
        sandbox.advance(LONG_S + 1)
        assert (permit.lost.is_set(), semaphore.owners()) == (True, [])


def test_the_shell_revokes_locks_roles_and_permits(cluster, addresses):
    def run(*arguments):
        return CliRunner().invoke(app, arguments, env={"TENURE_REDIS": addresses})

    store = cluster.leader
    with store.lock("x", ttl=LONG_S), store.elected("x", ttl=LONG_S), store.semaphore("x", 2, ttl=LONG_S) as permit:
        assert run("revoke", "other", str(permit.token)).exit_code == 1
        for row in map(json.loads, run("locks", "--json").output.splitlines()):
            assert f"of the {row['kind']} 'x' is revoked" in run("revoke", "x", str(row["token"])).output
        rows = map(json.loads, run("locks", "--json").output.splitlines())
        assert {one["kind"]: one["is_revoked"] for one in rows} == {"lock": True, "role": True, "semaphore": True}


def test_a_listing_omits_a_permit_only_once_the_log_has_expired_it():
    """A member that decided by its own clock would omit a permit whose renewal it has not applied yet."""
    group, permit = RedisDriver(), SEMAPHORE + b"pool\0"
    group.call(b"TENURE.CALL", locks.encode(locks.TAKE, permit, 7, 100), now_ms=1000)
    taken_at = group.index

    def listed(now_ms):
        return permit in group.call(*holders_command(permit), now_ms=now_ms), group.index - taken_at

    assert listed(1099) == (True, 0)
    assert (permit in group.call(*holders_command(), now_ms=1100), group.index) == (False, taken_at)  # a mere read
    assert [listed(now_ms) for now_ms in (1100, 2000)] == [(False, 1), (False, 1)]
