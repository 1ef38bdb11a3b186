"""Detached holds, through the blocking and asyncio APIs, on every backend in `ways.py`."""

import itertools
import logging

import pytest
from tests.harness.product_timeouts import ENDLESS_S
from tests.harness.waiting import wait_until

from tenure.errors import InvalidArgument, LockHeld, LockNotHeld

KINDS = {
    "lock": lambda store, name, **options: store.lock(name, **options),
    "role": lambda store, name, **options: store.elected(name, **options),
    "permit": lambda store, name, **options: store.semaphore(name, 1, **options),
    "key": lambda store, name, **options: store.ephemeral(name, b"up", **options),
}
numbers = itertools.count()


class Hold:
    """Makes new objects for one name, as another process would."""

    def __init__(self, store, plain, kind):
        self._store, self._plain, self._kind = store, plain, kind
        self.name = f"{{job}}{next(numbers)}"

    def new(self, ttl=ENDLESS_S, **options):
        return KINDS[self._kind](self._store, self.name, ttl=ttl, timeout=0, **options)

    def blocking(self, ttl=ENDLESS_S):
        return KINDS[self._kind](self._plain, self.name, ttl=ttl, timeout=0)

    def detach(self):
        with self.new() as held:
            return held.detach()

    def is_free(self):
        try:
            self.blocking().acquire().release()
        except LockHeld:
            return False
        return True

    def commit(self, ticket):
        self._store.run(lambda tx: (tx.require(self.blocking(), ticket), tx.increment("commits")))


@pytest.fixture(params=KINDS)
def hold(request, store, plain):
    return Hold(store, plain, request.param)


def test_ticket_continues_the_hold_until_it_is_released(hold, plain, caplog):
    with hold.new() as held:
        ticket = held.detach()
        assert held.lost.is_set()
    assert not hold.is_free()
    hold.new().renew(ticket)
    hold.commit(ticket)
    hold.new().release(ticket)
    assert hold.is_free()

    successor = hold.detach()
    hold.new().release(ticket)
    with pytest.raises(LockNotHeld, match="nothing was renewed"):
        hold.new().renew(ticket)
    with pytest.raises(LockNotHeld, match="nothing was written"):
        hold.commit(ticket)
    hold.commit(successor)
    assert plain["commits"] == b"2"
    assert [record.message for record in caplog.records if record.levelno >= logging.WARNING] == []


@pytest.mark.system
def test_detached_hold_expires_with_the_ttl_of_the_object_that_renewed_it(hold):
    ticket = hold.detach()
    hold.new(ttl=0.05).renew(ticket)
    wait_until(hold.is_free, "the expiry")
    with pytest.raises(LockNotHeld):
        hold.commit(ticket)


def test_former_holder_can_no_longer_use_what_it_has_detached(hold, plain):
    held = hold.blocking().acquire()
    ticket = held.detach()
    with pytest.raises(LockNotHeld, match=r"nothing was detached.*it was detached"):
        held.detach()
    with pytest.raises(LockNotHeld, match="it was detached"):
        plain.run(lambda tx: tx.require(held))
    with pytest.raises(InvalidArgument):
        held.release()
    hold.new().renew(ticket)


def test_malformed_and_foreign_tickets_are_refused_even_if_the_error_is_caught(hold, store, plain):
    own = hold.detach()
    foreign = [Hold(store, plain, kind).detach() for kind in KINDS]
    damaged = f"{own[:20]}{int(own[20], 16) ^ 1:x}{own[21:]}"

    def commit_anyway(tx):
        with pytest.raises(InvalidArgument, match="ticket"):
            tx.require(hold.blocking(), ticket)
        tx["commits"] = b"1"

    for ticket in (None, 7, own.encode(), "", "nonsense", f"{own}\n", own * 1000, damaged, *foreign):
        for call in (hold.new().renew, hold.new().release, lambda _: store.run(commit_anyway)):
            with pytest.raises(InvalidArgument, match=r"^ticket: ") as refusal:
                call(ticket)
            assert own not in str(refusal.value)
    assert (hold.is_free(), plain.get("commits")) == (False, None)


def test_revoked_ticket_fails_at_once_and_can_still_release(plain):
    lock = plain.lock("revoked ticket", ttl=ENDLESS_S, timeout=0)
    ticket = lock.acquire().detach()
    assert lock.revoke(lock.token)
    with pytest.raises(LockNotHeld, match="revoked"):
        lock.renew(ticket)
    lock.release(ticket)
    assert lock.owner() is None


def test_detach_refuses_a_lock_that_an_outer_block_relies_on(plain):
    with plain.lock("nested", ttl=ENDLESS_S) as outer:
        with outer as inner, pytest.raises(InvalidArgument, match="outer `with`"):
            inner.detach()
        assert not outer.lost.is_set()
    assert outer.owner() is None


def test_former_block_cannot_detach_the_lock_of_its_successor(plain):
    lock = plain.lock("successor", ttl=ENDLESS_S)
    with lock as former:
        pass
    with lock as present:
        with pytest.raises(LockNotHeld, match="it was released"):
            former.detach()
        assert not present.lost.is_set()
