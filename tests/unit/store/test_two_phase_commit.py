"""The steps of a transaction over groups in one group's store, and what other requests do at its claims."""

import time

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.harness.speed import fast_enough
from tests.unit.store.offering_leader import Leader

from tenure._api.codec import UNDECIDED, pin
from tenure._api.cross_group.read_sets import ReadSet, claim_wait_command
from tenure._api.cross_group.read_validation import validate_locally
from tenure._api.retries import mark_as_retry
from tenure._redis.codec import encode
from tenure._sandbox.native_store import CompiledMachine
from tenure._store import deduplication, locks, transaction
from tenure._wire import two_phase_commit
from tenure._wire.two_phase_commit import Status
from tenure.errors import InvalidArgument

ONE, TWO, THREE = (bytes([number]) * two_phase_commit.ID_BYTES for number in (1, 2, 3))
ANY_VERSION = 1 << 60
NEW = {b"k": (b"new", 0)}


class Group(Leader):
    def __init__(self, level=two_phase_commit.LEVEL) -> None:
        super().__init__(CompiledMachine())
        self.machine._host.agree(level)
        self.view = self.machine.store.view

    def step(self, request: bytes) -> two_phase_commit.Answer:
        return two_phase_commit.decode(self.answers[self.offer(request)])  # a step never waits

    def prepare(self, id=ONE, writes=NEW, *, reads=(), version=ANY_VERSION, proofs=()) -> two_phase_commit.Answer:
        part = transaction.encode(0, version, dict(reads), [], writes, proofs)
        return self.step(two_phase_commit.encode(two_phase_commit.PREPARE, id, 1, 0, 1000, tail=part))

    def decide(self, id, decider_version, writes=NEW, *, proofs=()) -> two_phase_commit.Answer:
        return self.step(
            two_phase_commit.encode_decide(id, decider_version, [0], transaction.encode(0, 0, {}, [], writes, proofs))
        )

    def finish(self, id=ONE, *, commits=True) -> None:
        assert self.step(two_phase_commit.encode(two_phase_commit.FINISH, id, commits)).status == Status.DONE

    def resolve(self, id, decider_version) -> int:
        return self.step(two_phase_commit.encode(two_phase_commit.RESOLVE, id, decider_version)).number

    def decider_version(self) -> int:
        return self.step(two_phase_commit.PROBE_REQUEST).number

    def parts(self) -> set[bytes]:
        return two_phase_commit.decode_list(self.answers[self.offer(two_phase_commit.LIST_REQUEST)])

    def reply(self, text: str) -> bytes:
        return self.answers[self.command(text)]


@pytest.fixture
def group():
    (group := Group()).command("MSET k old free 1")
    return group


@pytest.mark.parametrize(("commits", "value"), [(True, b"new"), (False, b"old")])
def test_part_takes_effect_only_when_it_is_finished(group, commits, value):
    assert group.prepare().status == Status.DONE
    assert group.parts() == {ONE}
    read = group.command("GET k")
    assert read not in group.answers
    group.finish(commits=commits)
    assert (group.answers[read], group.parts()) == (b"$3\r\n%s\r\n" % value, set())
    group.command("SET k later")
    group.finish()
    assert group.reply("GET k") == b"$5\r\nlater\r\n"


@pytest.mark.parametrize(
    "command",
    [
        *("GET k", "MGET free k", "EXISTS absent", "TTL k", "TYPE k", "STRLEN k", "DUMP k", "TOUCH k", "LLEN absent"),
        *("SET k v", "SET absent v", "APPEND k v", "DEL free k", "UNLINK k", "EXPIRE k 9", "PERSIST k", "GETDEL k"),
        *("RENAME free k", "RENAME k other", "COPY k other", "COPY free absent", "MOVE k 1", "RPUSH absent e"),
        *("KEYS *", "SCAN 0", "DBSIZE", "RANDOMKEY", "FLUSHDB", "FLUSHALL", "SWAPDB 0 1", "BLPOP absent 1"),
    ],
)
def test_command_waits_for_a_claim_without_effect(group, command):
    group.prepare(writes={**NEW, b"absent": None})
    waiter_id = group.command(command)
    assert waiter_id not in group.answers
    assert group.reply("MGET free other") == b"*2\r\n$1\r\n1\r\n_\r\n"
    group.finish()
    group.advance(1001)
    assert waiter_id in group.answers


@pytest.mark.parametrize(
    "command",
    [
        *("SUNIONSTORE absent none", "SINTERSTORE absent none", "ZUNIONSTORE absent 1 none", "BITOP OR absent none"),
        *("ZRANGESTORE absent none 0 1", "SORT none STORE absent"),
    ],
)
def test_empty_result_deletes_the_key_that_a_transaction_creates(group, command):
    group.prepare(writes={b"absent": (b"new", 0)})
    waiter_id = group.command(command)
    assert waiter_id not in group.answers
    group.finish()
    assert (group.answers[waiter_id], group.reply("EXISTS absent")) == (b":0\r\n", b":0\r\n")


def test_commit_deletes_the_key_that_a_transaction_creates(group):
    group.prepare(writes={b"absent": (b"new", 0)})
    assert group.offer(transaction.encode(0, 0, {}, [], {b"absent": None})) not in group.answers
    group.finish()
    assert group.reply("EXISTS absent") == b":0\r\n"


def test_script_and_commit_wait_for_a_claim(group):
    group.prepare()
    script = group.offer(encode([b"EVAL", b"redis.call('INCR', 'free'); return redis.call('GET', 'k')", b"0"]))
    blind, reading = group.commit(b"k"), group.commit(b"other", reads={b"k": True})
    assert not {script, blind, reading} & group.answers.keys()
    group.finish()
    assert (group.answers[script], group.reply("GET free")) == (b"$3\r\nnew\r\n", b"$1\r\n2\r\n")
    assert {blind, reading} <= group.answers.keys()


def test_ephemeral_key_waits_for_a_claim(group):
    group.offer(locks.encode(locks.ACQUIRE, b"\0key:worker", 2, 1000, 0, b"", b"up"))
    group.prepare(writes={b"worker": None, b"other": None})
    release = group.offer(locks.encode(locks.RELEASE, b"\0key:worker", 2))
    acquire = group.offer(locks.encode(locks.ACQUIRE, b"\0key:other", 3, 1000, 0, b"", b"up"))
    assert not {release, acquire} & group.answers.keys()
    group.finish()
    assert ({release, acquire} <= group.answers.keys(), group.reply("EXISTS worker other")) == (True, b":1\r\n")


def test_claim_spares_other_keys_databases_and_locks(group):
    group.prepare()
    assert not any(map(group.waits, ["GET free", "SET other v", "DEL free"]))
    assert not any(group.waits(command, database=1) for command in ["SET k v", "KEYS *", "FLUSHDB"])
    assert group.offer(locks.encode(locks.ACQUIRE, b"k", 1, 1000)) in group.answers
    assert group.offer(encode(claim_wait_command((b"l", None)))) in group.answers


def test_later_commands_of_a_connection_wait_behind_the_one_at_a_claim(group):
    group.prepare()
    waiter_ids = [group.command(command, lane=7) for command in ("GET k", "SET free 2")]
    assert not set(waiter_ids) & group.answers.keys()
    group.finish()
    assert [waiter_id for waiter_id in group.answers if waiter_id in waiter_ids] == waiter_ids


def count_retries(group) -> list[int]:
    """Return a list that receives the waiter id of each request that the group retries."""
    retried, host = [], group.machine._host

    class Counting:
        def __getattr__(self, name):
            return getattr(host, name)

        def woken(self, now_ms):
            if waiter_id := host.woken(now_ms):
                retried.append(waiter_id)
            return waiter_id

    group.machine._host = Counting()
    return retried


def test_requests_at_a_claim_are_retried_neither_by_other_commits_nor_often(group):
    group.prepare()
    alone = group.command("GET k")
    pipeline = [group.command("APPEND k +", lane=7) for _ in range(50)]
    retried = count_retries(group)
    group.prepare(TWO, {b"other": None})
    group.finish(TWO)
    assert retried == []
    for _ in range(40):
        group.advance(250)
    assert retried == [alone, pipeline[0]] * 6  # after 0.25, 0.5, 1, 2, 4 and 8 s
    retried.clear()
    group.finish()
    assert retried == [alone, *pipeline]
    assert group.answers[pipeline[-1]] == b":53\r\n"


def test_prepare_checks_reads_locks_and_other_claims(group):
    assert group.prepare(reads={b"free": True, b"k": False})[:2] == (Status.CHANGED, 1)
    assert group.prepare(proofs=[(b"lock", 1, 1)])[:2] == (Status.NOT_HELD, 0)
    assert group.parts() == set()
    assert group.prepare(writes={b"k": None, b"absent": None}).amount == 1
    assert group.prepare(TWO).status == Status.BUSY
    assert group.prepare(TWO, {b"other": None}, reads={b"k": True}).status == Status.BUSY
    assert group.decide(TWO, group.decider_version()).status == Status.BUSY
    assert group.parts() == {ONE}


def test_steps_obey_older_turns_and_finish_passes_all(group):
    older, newer = group.take(b"k", name=b"older"), group.take(b"k", name=b"newer")
    for proofs in ([], [newer]):
        assert group.prepare(proofs=proofs).status == Status.BUSY
        assert group.decide(TWO, group.decider_version(), proofs=proofs).status == Status.BUSY
    assert group.prepare(proofs=[older]).status == Status.DONE
    group.finish()
    assert group.reply("GET k") == b"$3\r\nnew\r\n"


def test_backup_lock_stops_only_prepare(group):
    group.prepare()
    group.offer(locks.encode(locks.ACQUIRE, two_phase_commit.BACKUP_LOCK, 1, 1000))
    assert group.prepare(TWO, {b"other": None}).status == Status.BUSY
    assert group.decide(THREE, group.decider_version(), {b"free": None}).status == Status.DONE
    group.finish()
    group.advance(1001)
    assert group.prepare(TWO).status == Status.DONE


def test_command_that_meets_claim_after_claim_brakes_further_ones(group):
    group.prepare()
    keys = group.command("KEYS *")
    assert group.prepare(TWO, {b"a": None}).status == Status.DONE
    group.finish()
    assert group.prepare(THREE, {b"b": None}).status == Status.BUSY
    group.finish(TWO)
    assert keys in group.answers
    assert group.prepare(THREE, {b"b": None}).status == Status.DONE


def test_claim_in_doubt_does_not_keep_the_brake_on(group):
    group.prepare()
    group.command("KEYS *")
    group.prepare(TWO, {b"a": None})
    group.finish()
    group.advance(251)
    assert group.prepare(THREE, {b"b": None}).status == Status.DONE


def test_group_below_the_level_of_claims_refuses_to_take_part():
    group = Group(two_phase_commit.LEVEL - 1)
    assert group.prepare().status == group.step(two_phase_commit.PROBE_REQUEST).status == Status.OLD_LEVEL
    assert group.parts() == set()


def test_resolve_and_decide_exclude_each_other(group):
    decider_version = group.decider_version()
    assert group.decide(ONE, decider_version).status == Status.DONE
    assert (group.resolve(ONE, decider_version), group.resolve(TWO, decider_version)) == (1, 0)
    refusal = group.decide(TWO, decider_version, {b"k": None})
    assert (refusal.status, group.reply("GET k")) == (Status.TOO_OLD, b"$3\r\nnew\r\n")
    assert group.decide(THREE, refusal.number).status == Status.DONE
    assert group.decide(TWO, group.decider_version() + 1).status == Status.TOO_OLD
    group.step(two_phase_commit.encode_forget([ONE]))
    assert (group.resolve(ONE, decider_version), group.resolve(THREE, decider_version)) == (0, 1)


def test_claimed_key_outlives_its_ttl_and_then_expires(group):
    group.command("PEXPIRE k 10")
    group.prepare(writes={b"k": (b"new", -1)})
    group.advance(100)
    exists = group.command("EXISTS k")
    assert exists not in group.answers
    group.finish()
    assert group.answers[exists] == b":0\r\n"


def test_local_readers_see_claims(group):
    group.prepare(writes={b"k": None, b"m": (b"", 0)})
    view = group.view
    assert view.get(b"k") is view.get(b"m") is view.ttl_ms(b"k") is view.get_many([b"free", b"k"]) is UNDECIDED
    assert view.get(b"free") == b"1"
    state = pin(view)
    assert [state.has_claims(*bounds) for bounds in [(b"a", b"k"), (b"l", b"n"), (b"n", None)]] == [False, True, False]
    read_set = ReadSet(state.version, {b"free": True}, [(b"l", None, 0)])
    assert [validate_locally(state, read_set, id).claimed for id in (b"", TWO, ONE)] == [1, 1, -1]


def test_many_claims_come_and_go(group):
    ids = [number.to_bytes(two_phase_commit.ID_BYTES) for number in range(300)]
    for id in ids:
        assert group.prepare(id, {b"key" + id: (id, 0)}).status == Status.DONE
    for number, id in enumerate(ids):
        assert group.view.get(b"key" + id) is UNDECIDED
        group.finish(id)
        assert (group.view.get(b"key" + id), len(group.parts())) == (id, len(ids) - number - 1)


@given(st.integers(0, 9), st.binary(max_size=40), st.booleans())
def test_malformed_step_leaves_no_claim_without_a_part(step, tail, has_id):
    group = Group()
    request = (
        two_phase_commit.encode(step, ONE, tail=tail) if has_id else bytes([two_phase_commit.LANGUAGE, step]) + tail
    )
    try:
        group.offer(request)
    except InvalidArgument, ValueError:
        assert not group.parts()
    group.finish()
    assert not pin(group.view).has_claims()


def forwarded_increment(number: int, lane: int) -> bytes:
    return deduplication.encode(7, deduplication.in_lane(number, lane), 0, encode([b"INCR", b"k"]))


def test_forwarded_command_frees_its_lane_before_its_follower_gives_up():
    group = Group()
    group.prepare()
    at_claim = group.offer(forwarded_increment(1, lane=1))
    behind = group.offer(deduplication.encode(7, deduplication.in_lane(2, 1), 0, encode([b"SET", b"free", b"v"])))
    local = group.command("GET k", lane=2)
    for _ in range(39):
        group.advance(100)
    assert group.answers.keys().isdisjoint([at_claim, behind])
    group.advance(100)
    assert (group.answers[at_claim][:9], group.answers[behind]) == (b"-TRYAGAIN", b"+OK\r\n")
    assert local not in group.answers  # its own member cancels it
    with pytest.raises(ValueError, match="evaluating"):  # a refusal would not be final, so there is no answer
        group.offer(mark_as_retry(forwarded_increment(3, lane=1)))
    group.finish(commits=False)
    assert group.reply("EXISTS k") == b":0\r\n"


@pytest.mark.speed
def test_forwarded_commands_of_many_connections_leave_a_claim_as_cheaply_as_those_of_one():
    def seconds_to_leave(lanes: int) -> float:
        group = Group()
        group.prepare()
        waiter_ids = [group.offer(forwarded_increment(number, number % lanes)) for number in range(1, 10_001)]
        began = time.thread_time()
        group.finish(commits=False)
        took_s = time.thread_time() - began
        assert {group.answers[waiter_id] for waiter_id in waiter_ids} == {
            b":%d\r\n" % count for count in range(1, 10_001)
        }
        return took_s

    ratio = seconds_to_leave(lanes=10) / seconds_to_leave(lanes=1)
    fast_enough(ratio < 4, f"ten connections take {ratio:.1f} times as long")


def test_forwarded_command_that_was_overtaken_while_it_waited_is_refused():
    group = Group()
    group.prepare()
    for number in (1, 5, 2, 3, 4):
        group.offer(forwarded_increment(number, lane=1))
    with pytest.raises(ValueError, match="evaluating"):
        group.finish(commits=False)
    for _ in range(2):
        with pytest.raises(ValueError, match="evaluating"):
            group.advance(0)
    assert group.reply("GET k") == b"$1\r\n2\r\n"
