"""Waits that do not block their connection: TENURE.QUEUE, TENURE.POLL and TENURE.CANCEL, over real sockets."""

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Status, Wire, encode

import tenure
from tenure._store import locks

from .cluster import ENDLESS_S

OK = Status(b"OK")
BEAT = [0, None]
WHOLE = 0xFFFFFFFF
NEWEST = ("TENURE.READ", b"\x02\x00\x00\x00\x00\x00", "", "", "+", 0)


@contextmanager
def greeted(member):
    with Wire(member.port) as wire:
        wire.call("HELLO", 3)
        yield wire


@pytest.fixture(params=["leader", "follower"])
def wires(request, shared):
    """A connection to wait on, and a second connection to the leader."""
    with greeted(getattr(shared, request.param)()) as waits, greeted(shared.leader()) as other:
        other.call("FLUSHALL")
        yield waits, other


def news(wire):
    """Return the next reply or push, skipping heartbeats."""
    while (reply := wire.reply()) == BEAT:
        pass
    return reply


def say(wire, *arguments):
    wire.send(encode(*arguments))
    return news(wire)


def take(name, holder, wait_ms=locks.WAIT_FOREVER_MS):
    return locks.encode(locks.ACQUIRE, name, holder, ENDLESS_S * 1000, wait_ms)


def release(wire, name, holder):
    return locks.decode(wire.call("TENURE.CALL", locks.encode(locks.RELEASE, name, holder)))


def waiting(cluster):
    return cluster.leader().core.gauges()["waiting"]


def changes_of(reply):
    return list(zip(reply[2:-3:4], reply[3:-3:4], strict=True))


def cursor_now(wire, *prefixes):
    """Start watching the prefixes, and return the latest cursor."""
    assert say(wire, "TENURE.POLL", 1, say(wire, *NEWEST)[0], WHOLE, 0, *prefixes) == OK
    return news(wire)[1][-3:-1]


def test_lock_waits_complete_asynchronously_in_fifo_order_per_lock(shared, wires):
    waits, other = wires
    a, b = random.randbytes(8), random.randbytes(8)
    for name in (a, b):
        other.call("TENURE.TAKE", take(name, 100))
    for tag, name in enumerate((a, a, b, a), 1):
        assert say(waits, "TENURE.QUEUE", tag, take(name, tag)) == OK
    wait_until(lambda: waiting(shared) == 4)
    assert say(waits, "SET", "not", "blocked") == OK
    assert say(waits, "TENURE.CANCEL", 2) == OK
    tag, reply = news(waits)
    assert (tag, reply[:8]) == (2, b"TRYAGAIN")
    granted = []
    for name, holder in ((b, 100), (a, 100), (a, 1)):
        assert release(other, name, holder)
        granted.append(news(waits))
    assert [tag for tag, _ in granted] == [3, 1, 4]
    assert all(locks.decode(answer) for _, answer in granted)


def test_closing_a_connection_cancels_its_waits(shared, wires):
    waits, other = wires
    name = random.randbytes(8)
    other.call("TENURE.TAKE", take(name, 100))
    for tag in range(1, 30):
        assert say(waits, "TENURE.QUEUE", tag, take(name, tag)) == OK
    assert say(waits, "TENURE.POLL", 30, say(waits, *NEWEST)[0], WHOLE, 60_000, "p") == OK
    wait_until(lambda: waiting(shared) == 29)
    waits.close()
    wait_until(lambda: waiting(shared) == 0)
    release(other, name, 100)
    assert locks.decode(other.call("TENURE.TAKE", take(name, 101)))


def test_connection_is_limited_to_1024_waits_and_receives_heartbeats(one):
    with greeted(one) as wire:
        wire.call("TENURE.TAKE", take(b"a", 5000))
        wire.send(b"".join(encode("TENURE.QUEUE", tag, take(b"a", tag)) for tag in range(1, 1026)))
        replies = [news(wire) for _ in range(1025)]
        assert replies[:-1] == [OK] * 1024
        assert replies[-1].startswith(b"TRYAGAIN this connection has too many pending waits")
        assert wire.reply() == BEAT


def test_invalid_and_unauthorized_waits_are_rejected(shared):
    with greeted(shared.leader()) as wire, Wire(shared.leader().port) as older:
        assert b"RESP3" in older.call("TENURE.QUEUE", 1, take(b"a", 1))
        for wrong in (
            ("TENURE.QUEUE", 0, take(b"a", 1)),
            ("TENURE.QUEUE", "x", take(b"a", 1)),
            ("TENURE.QUEUE", 1, bytes(21 << 10)),
            ("TENURE.POLL", 1, -1, 0, 0, ""),
            ("TENURE.POLL", 1, 0, 0, 0),
            ("TENURE.POLL", 1, 0, 0, 0, "b", "a"),
            ("TENURE.POLL", 1, 0, 0, 0, "a", "ab"),
            ("TENURE.POLL", 1, 0, 0, 0, "a" * 257),
            ("TENURE.POLL", 1, 0, 0, 0, *(f"{number:04}" for number in range(1025))),
        ):
            assert isinstance(wire.call(*wrong), Error)
        assert say(wire, "TENURE.QUEUE", 7, b"\x01") == OK
        assert news(wire) == [7, Error(b"ERR not a request that clients may make")]
        assert say(wire, "TENURE.POLL", 8, 1 << 60, 0, 60_000, "") == OK
        assert news(wire)[1].startswith(b"COMPACTED")
        assert wire.call("MULTI") == OK
        assert b"not allowed" in wire.call("TENURE.CANCEL", 1)
        assert wire.call("DISCARD") == OK
        assert wire.call("ACL", "SETUSER", "narrow", "on", ">word", "~a*", "+@all") == OK
        wait_until(lambda: wire.call("AUTH", "narrow", "word") == OK)
        assert wire.call("TENURE.POLL", 1, 0, 0, 0, "").startswith(b"NOPERM")
        assert wire.call("TENURE.QUEUE", 1, take(b"a", 1)).startswith(b"NOPERM")


def test_poll_wakes_only_for_matching_prefixes(wires):
    waits, other = wires
    prefixes = ("a:", "c:x", b"\xff")
    cursor = cursor_now(waits, *prefixes)
    for key in ("a:1", "c:x", b"\xff\xff"):
        assert say(waits, "TENURE.POLL", 2, *cursor, 60_000, *prefixes) == OK
        other.run("SET a 1; SET b:1 1; SET c: 1; HSET a:hash field 1; SELECT 1; SET a:1 elsewhere; SELECT 0")
        other.call("MSET", "b:2", "1", key, "new")
        tag, reply = news(waits)
        assert (tag, changes_of(reply), reply[-1]) == (
            2,
            [(key if isinstance(key, bytes) else key.encode(), b"new")],
            0,
        )
        cursor = reply[-3:-1]
    other.call("SET", "b:3", "1")
    assert say(waits, "TENURE.POLL", 3, *cursor, 20, *prefixes) == OK
    assert news(waits) == [3, [cursor[0] + 1, WHOLE, 0]]


def test_write_wakes_every_poll_with_a_matching_prefix(one):
    with greeted(one) as writer, greeted(one) as a, greeted(one) as b, greeted(one) as c, greeted(one) as d:
        polls = {"": a, "ab": b, "abb": c, "abc": d}
        for prefix, wire in polls.items():
            assert say(wire, "TENURE.POLL", 1, *cursor_now(wire, prefix), 60_000, prefix) == OK
        writer.call("SET", "abcd", "1")
        for wire in (a, b, d):
            assert changes_of(news(wire)[1]) == [(b"abcd", b"1")]
        assert say(c, "TENURE.POLL", 2, 1, WHOLE, 60_000, "abb") == OK
        assert news(c)[0] == 1  # the second poll cancels the first


def test_writes_to_other_prefixes_never_cause_a_compacted_error(wires):
    waits, other = wires
    cursor = cursor_now(waits, "a", "c")
    for size in (1_500_000, 1_500_000, 3_000_000, 1_500_000):  # the journal only summarizes the largest write
        assert other.call("SET", "b", bytes(size)) == OK
    assert other.call("SET", "b", "") == OK
    assert say(waits, "TENURE.POLL", 1, *cursor, 0, "a", "c") == OK
    assert news(waits) == [1, [cursor[0] + 5, WHOLE, 0]]
    other.run("SET a 1")
    assert other.call("SET", "b", bytes(3_000_000)) == OK
    other.run("SET c 2")
    assert say(waits, "TENURE.POLL", 2, cursor[0] + 5, WHOLE, 0, "a", "c") == OK
    reply = news(waits)[1]
    assert changes_of(reply) == [(b"a", b"1"), (b"c", b"2")]
    assert say(waits, "TENURE.POLL", 3, *reply[-3:-1], 60_000, "a", "c") == OK
    assert other.call("SET", "b", bytes(1_500_000)) == OK  # the poll returns a new cursor well before compaction
    assert news(waits) == [3, [reply[-3] + 1, WHOLE, 0]]
    assert say(waits, "TENURE.POLL", 4, reply[-3] + 1, WHOLE, 60_000, "a", "c") == OK
    other.call("SET", "c", bytes(3_000_000))
    assert news(waits)[1].startswith(b"COMPACTED")


def test_pending_waits_end_when_the_member_shuts_down(one):
    with greeted(one) as wire:
        assert say(wire, "TENURE.POLL", 5, *cursor_now(wire, "a"), 60_000, "a") == OK
        assert say(wire, "DBSIZE") == 0
        one.close(at_once=False)
        with pytest.raises((EOFError, ConnectionError)):  # noqa: PT012 - with threads, the last reply may be lost
            assert news(wire)[1].startswith(b"CLUSTERDOWN")
            news(wire)


def test_waiting_client_fails_over_from_a_partitioned_member(held_apart, network):
    leader, follower = held_apart.leader(), held_apart.follower()
    addresses = [f"127.0.0.1:{member.port}" for member in (follower, leader)]
    with ThreadPoolExecutor(1) as pool, greeted(leader) as other, tenure.connect(addresses) as store:
        other.call("TENURE.TAKE", take(b"role", 100))
        answer = pool.submit(store._backend.send, take(b"role", 1), HANG_S)
        wait_until(lambda: waiting(held_apart))
        network.cut(*held_apart.links_of(follower))
        release(other, b"role", 100)
        try:
            follower.miss_leader()
            assert locks.decode(answer.result(HANG_S))
        finally:
            network.heal(*held_apart.links_of(follower))
