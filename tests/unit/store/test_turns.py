"""The rules by which turns hold back writes, in the compiled store and in the one for `memory://`."""

import itertools
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.store.offering_leader import UNORDERED_LANE, Leader

from tenure._api.codec_python import encode_lock
from tenure._api.cross_group.turn_ranges import MAX_COVER_BYTES, TURN_ENDED, TurnRanges, range_of_key, turn_name
from tenure._api.retries import mark_as_retry
from tenure._memory.machine import PlainMachine
from tenure._redis.codec import encode
from tenure._sandbox.native_store import CompiledMachine
from tenure._store import deduplication, driver, locks, transaction
from tenure._store.machine import KeyValueMachine

compiled_only = pytest.mark.parametrize("leader", [CompiledMachine], indirect=True)
keys = st.lists(st.sampled_from([0, 1, 255]), max_size=3).map(bytes)
ranges = st.lists(st.tuples(keys, st.none() | keys), max_size=6)


@pytest.fixture(params=[CompiledMachine, PlainMachine])
def leader(request):
    return Leader(request.param())


@given(ranges, ranges, keys)
def test_cover_has_exactly_the_keys_of_its_ranges(first, second, key):
    cover = TurnRanges(0).extended(first).extended(second)
    is_read = any(low <= key and (end is None or key < end) for low, end in [*first, *second])
    assert TurnRanges.decode(cover.encode()).contains(key) == is_read
    leader = Leader(CompiledMachine())
    leader.take(*first, *second)
    assert (leader.offer(encode([b"SET", key, b"v"])) not in leader.answers) == is_read


def test_turn_of_many_keys_covers_none_between_them(leader):
    leader.take(*(b"row/%04d" % number for number in range(0, 4000, 2)))
    assert [leader.waits(f"SET row/{number} v") for number in (1000, 1001, 3998, 3999)] == [True, False, True, False]
    assert not leader.waits("SET row/10000 v")


def test_turn_of_all_keys_spares_reads_own_keys_locks_and_other_databases(leader):
    leader.command("SET k v")
    leader.take((b"", None))
    assert not leader.waits("GET k")
    assert not leader.waits("TENURE.COUNT tenure:limit:1:k 1 1000")
    assert not leader.waits("SET k v", database=1)
    assert not leader.waits("FLUSHDB", database=1)
    assert leader.offer(locks.encode(locks.ACQUIRE, b"nightly", 1, 1000)) in leader.answers
    assert leader.offer(locks.encode(locks.ACQUIRE, b"\0key:worker", 2, 1000, 0, b"", b"up")) in leader.answers
    assert leader.offer(locks.encode(locks.RELEASE, b"\0key:worker", 2)) in leader.answers


@pytest.mark.parametrize("command", ["SET k 2", "INCRBY k 1", "DEL j k", "MSET j 1 k 2", "PEXPIRE k 900", "FLUSHDB"])
def test_write_waits_without_effect_until_the_turn_is_released(leader, command):
    leader.command("SET k 1")
    proof = leader.take(b"k")
    write = leader.command(command)
    assert write not in leader.answers
    assert leader.answers[leader.command("MGET j k")] == b"*2\r\n_\r\n$1\r\n1\r\n"
    leader.release(proof)
    assert write in leader.answers


@compiled_only
@pytest.mark.parametrize(
    ("command", "waits"),
    [("RENAME j k", True), ("RENAME k i", True), ("COPY j k REPLACE", True), ("COPY k i", False), ("SWAPDB 0 1", True)],
)
def test_moves_wait_if_they_change_a_covered_key(leader, command, waits):
    leader.command("MSET j 1 k 2")
    leader.take(b"k")
    assert leader.waits(command) == waits


def test_ordinary_turn_delays_only_commits_that_have_read(leader):
    proof = leader.take(note=TurnRanges(0).extended([range_of_key(b"k")]).encode(is_exclusive=False))
    assert not leader.waits("SET k v")
    assert leader.commit(b"k") in leader.answers
    commit = leader.commit(b"k", reads={b"k": True})
    assert commit not in leader.answers
    leader.release(proof)
    assert leader.status(commit) == transaction.DONE


def test_read_that_removes_an_expired_key_does_not_wait(leader):
    leader.command("SET k v PX 10")
    leader.take(b"k")
    leader.now_ms += 20
    assert not leader.waits("GET k")


@pytest.mark.parametrize(("ttl_ms", "wait_ms"), [(250, 250), (60_000, 2000)])
def test_abandoned_turn_ends_with_its_ttl_or_after_two_seconds(leader, ttl_ms, wait_ms):
    leader.take(b"k", ttl_ms=ttl_ms)
    write = leader.command("SET k v")
    leader.advance(wait_ms - 1)
    assert write not in leader.answers
    leader.advance(1)
    assert write in leader.answers


def test_commit_releases_its_turn_and_later_turns_prolong_no_wait(leader):
    proof = leader.take(b"k")
    write = leader.command("SET k v")
    leader.take(b"k", name=b"later")
    assert leader.status(leader.commit(b"k", proof)) == TURN_ENDED
    assert write in leader.answers
    assert leader.waits("SET k v")


def test_write_does_not_wait_behind_one_that_waits_for_another_turn(leader):
    leader.take(b"j", name=b"j")
    proof = leader.take(b"k", name=b"k")
    earlier, later = leader.command("SET j v"), leader.command("SET k v")
    leader.release(proof)
    assert (earlier in leader.answers, later in leader.answers) == (False, True)


def test_overlapping_turns_commit_oldest_first(leader):
    older, younger = leader.take(b"j", b"k", name=b"j"), leader.take(b"j", b"k", name=b"k")
    second = leader.commit(b"j", younger)
    assert second not in leader.answers
    first = leader.commit(b"k", older)
    assert (leader.status(first), leader.status(second)) == (TURN_ENDED, TURN_ENDED)
    assert not leader.waits("MSET j 1 k 1")


def test_conflict_keeps_the_turn(leader):
    proof = leader.take(b"k")
    assert leader.status(leader.commit(b"k", proof, reads={b"missing": True})) == transaction.CHANGED
    assert leader.waits("SET k v")


def test_commit_needs_its_locks_but_not_its_turn(leader):
    proof = leader.take(b"k")
    assert leader.status(leader.commit(b"k", (b"nightly", 1, 1), proof)) == transaction.NOT_HELD
    leader.advance(250)
    assert leader.status(leader.commit(b"k", proof)) == transaction.DONE


def test_write_that_its_caller_gave_up_is_never_applied(leader):
    proof = leader.take(b"k")
    leader.machine.forget(leader.command("SET k v"))
    leader.release(proof)
    assert leader.answers[leader.command("EXISTS k")] == b":0\r\n"


@compiled_only
@pytest.mark.parametrize("is_forwarded", [False, True])
def test_only_the_commands_of_its_own_connection_wait_behind_a_write(leader, is_forwarded):
    numbers = itertools.count(1)

    def send(lane, *words):
        if not is_forwarded:
            return leader.offer(encode(words), lane=lane)
        return leader.offer(deduplication.encode(7, deduplication.in_lane(next(numbers), lane), 0, encode(words)))

    proof = leader.take(b"k")
    pipeline = [send(0, b"SET", b"k", b"v"), send(0, b"SET", b"j", b"v"), send(0, b"GET", b"k")]
    unordered = send(UNORDERED_LANE, b"SET", b"k", b"v")
    assert send(1, b"SET", b"i", b"v") in leader.answers
    assert send(UNORDERED_LANE, b"SET", b"i", b"w") in leader.answers
    assert leader.answers.keys().isdisjoint([*pipeline, unordered])
    leader.release(proof)
    assert unordered in leader.answers
    assert [waiter_id for waiter_id in leader.answers if waiter_id in pipeline] == pipeline
    assert leader.answers[pipeline[-1]] == b"$1\r\nv\r\n"


@compiled_only
def test_next_command_of_a_connection_goes_on_when_the_caller_of_the_first_gives_up(leader):
    leader.take(b"k")
    first, second, third = (leader.command(command, lane=1) for command in ("SET k v", "SET j v", "SET k w"))
    leader.machine.forget(first)
    leader.advance(0)
    assert (second in leader.answers, third in leader.answers) == (True, False)


@compiled_only
@pytest.mark.parametrize("lane", [1, UNORDERED_LANE])
def test_too_many_waiting_writes_void_the_turns_that_exist_but_not_later_ones(leader, lane):
    leader.take(b"k")
    pops = [leader.command("BLPOP jobs 0") for _ in range(5)]  # these do not count
    writes = [leader.command("INCR k", lane=lane) for _ in range(1000)]
    assert leader.answers.keys().isdisjoint(writes)
    writes.append(leader.command("INCR k", lane=lane))
    assert [leader.answers.get(waiter_id) for waiter_id in writes] == [b":%d\r\n" % count for count in range(1, 1002)]
    assert leader.answers.keys().isdisjoint(pops)
    assert not leader.waits("INCR k")
    leader.take(b"k", name=b"later")
    assert leader.waits("INCR k")


@compiled_only
def test_write_on_a_shared_link_is_refused_instead_of_waiting_unless_a_member_has_resent_it(leader):
    def send(number, *, is_resent=False):
        write = deduplication.encode(7, number, 0, encode([b"INCR", b"k"]))
        write = write[:9] + bytes([0x80 | number, 0]) + write[10:]
        forwarded = deduplication.encode(8, number, 0, encode([b"TENURE.CALL", write]))
        return leader.offer(mark_as_retry(forwarded) if is_resent else forwarded)

    proof = leader.take(b"k")
    assert leader.answers[send(1)].startswith(b"-TRYAGAIN a transaction over groups")
    resent = send(2, is_resent=True)  # its first copy may still arrive, so "not executed" could become untrue
    assert resent not in leader.answers
    leader.release(proof)
    assert b":1\r\n" in leader.answers[resent]


@compiled_only
def test_blocking_command_still_blocks_after_it_has_waited_for_a_turn(leader):
    leader.take(b"k")
    leader.command("SET k v", lane=1)
    pop = leader.command("BLPOP jobs 0", lane=1)
    leader.advance(250)
    assert pop not in leader.answers
    leader.command("RPUSH jobs one")
    assert b"one" in leader.answers[pop]


def test_next_leader_enforces_an_inherited_turn():
    author = driver.Driver(KeyValueMachine(), 1 << 20)
    author.begin(driver.KINDS)
    cover = TurnRanges(0).extended([range_of_key(b"k")]).encode()
    author.evaluate(1, encode_lock(locks.ACQUIRE, turn_name(b"k"), 1, 250, 0, cover), 1000)
    author.apply(author.take_entry())
    author.begin(driver.KINDS)
    assert author.evaluate(1, encode([b"SET", b"k", b"v"]), 1000)[0] == driver.BLOCKED


def test_reelected_leader_refuses_a_command_that_was_overtaken_under_another_leader():
    def forwarded(number):
        return deduplication.encode(7, deduplication.in_lane(number, 1), 0, encode([b"INCR", b"j"]))

    first, second = leaders = [driver.Driver(KeyValueMachine(), 1 << 20) for _ in range(2)]
    for leader, number in ((first, 1), (second, 3)):
        leader.begin(driver.KINDS)
        assert leader.evaluate(1, forwarded(number), 1000)[0] == driver.DONE
        entry = leader.take_entry()
        for member in leaders:
            member.apply(entry)
    first.begin(driver.KINDS)
    cover = TurnRanges(0).extended([range_of_key(b"k")]).encode()
    first.evaluate(1, encode_lock(locks.ACQUIRE, turn_name(b"k"), 1, 250, 0, cover), 1000)
    assert first.evaluate(2, encode([b"SET", b"k", b"v"]), 1000)[0] == driver.BLOCKED
    assert first.evaluate(3, forwarded(2), 1000)[0] == driver.MALFORMED


@compiled_only
def test_only_a_turn_may_have_a_long_note(leader):
    leader.take(note=bytes(MAX_COVER_BYTES))
    for name, size in [(turn_name(b"k"), MAX_COVER_BYTES + 1), (b"nightly", 1025)]:
        with pytest.raises(ValueError, match="code"):
            leader.offer(encode_lock(locks.ACQUIRE, name, 1, 250, 0, bytes(size)))


@compiled_only
@pytest.mark.parametrize(
    "note",
    [b"\0", struct.pack("<BI", 0, 2**32 - 1), struct.pack("<BIII", 0, 1, 13, 2**31), struct.pack("<BIII", 0, 1, 9, 1)],
)
def test_malformed_cover_holds_back_nothing(leader, note):
    leader.take(note=note)
    assert not leader.waits("SET k v")
