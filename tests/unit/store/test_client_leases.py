"""When a leader grants clients leases on a prefix, and what happens to the writes that meet them."""

import pytest
from tests.unit.store.test_two_phase_commit import ONE, Group

from tenure._api.codec_python import pack
from tenure._api.lease_waits import HURRIED, LEVEL, LeaseWait
from tenure._api.read_mostly import MAX_PREFIX_BYTES, PREFIXES, LeaseState
from tenure._api.retries import mark_as_impatient, mark_as_retry
from tenure._redis.codec import encode
from tenure._store import deduplication, lease_control, locks, transaction
from tenure._wire import two_phase_commit
from tenure._wire.two_phase_commit import Status, decode_numbers
from tenure.config import EVICTION_POLICIES

LEASE_MS = 500
OK = b"+OK\r\n"


class Grantor(Group):
    def __init__(self, level=LEVEL, *, allows=True) -> None:
        super().__init__(level)
        if allows:
            lease_control.allow_client_leases(self.machine.store)
        self.advance(0)

    def advance(self, by_ms: int) -> None:
        lease_control.simulate_lease_clock(self.machine.store, (self.now_ms + by_ms) * 1_000_000)
        super().advance(by_ms)

    def ask(self, *prefixes: bytes) -> list[tuple[LeaseState, int]]:
        answer = self.answers[self.offer(locks.encode(locks.LEASE, b"", 0, value=pack(*prefixes)))]
        length_ms, *numbers = decode_numbers(answer, len(answer))[0]
        assert length_ms == LEASE_MS
        return [(LeaseState(state), period) for state, period in zip(numbers[::2], numbers[1::2], strict=True)]

    def state(self, prefix=b"f/") -> LeaseState:
        return self.ask(prefix)[0][0]

    def lease(self, *prefixes: bytes) -> int:
        """Ask until the prefixes are leased, and return for how many milliseconds that was refused."""
        began_ms = self.now_ms
        while not all(period for _, period in self.ask(*prefixes or [b"f/"])):
            self.advance(100)
            assert self.now_ms < began_ms + 20_000
        return self.now_ms - began_ms

    def shown(self) -> dict[bytes, int]:
        self.advance(0)
        return lease_control.client_leases_of(self.machine.store)[0]


@pytest.fixture
def leader():
    (leader := Grantor()).command("MSET f/a 1 free 1")
    leader.command("SET f/ttl 1 EX 60")
    leader.command("SET f/brief 1 PX 1200")
    leader.command("SET f/a other", database=1)
    leader.lease()
    return leader


def test_python_knows_the_level():
    assert lease_control.LEVEL == LEVEL


@pytest.mark.parametrize(
    ("command", "database"),
    [
        *((text, 0) for text in ("SET f/a 2", "SET f/new 1", "DEL f/a", "INCR f/a", "APPEND f/a x", "EXPIRE f/a 9")),
        *((text, 0) for text in ("SET f/a 1 EX 9", "MSET free 2 f/a 2", "RENAME free f/b", "RENAME f/a b")),
        *((text, 0) for text in ("COPY free f/b", "MOVE f/a 2", "RPUSH f/list e", "SETRANGE f/a 0 2", "FLUSHDB")),
        *((text, 1) for text in ("FLUSHALL", "SWAPDB 0 1", "COPY f/a f/b DB 0")),
        ("EVAL return(redis.call('set','f/a',2)) 0", 0),
    ],
)
def test_write_waits_without_effect_until_the_leases_have_ended(leader, command, database):
    version = leader.view.version
    waiter_id = leader.command(command, database=database)
    leader.advance(LEASE_MS - 1)
    assert leader.state() is LeaseState.RECENT_WRITES
    assert (waiter_id in leader.answers, leader.view.get(b"f/a")) == (False, b"1")
    leader.advance(2)
    assert not leader.answers[waiter_id].startswith(b"-")
    assert leader.view.version > version


@pytest.mark.parametrize(
    ("command", "database"),
    [
        *((text, 0) for text in ("SET free 2", "SET f 1", "SET f/a 1", "SET f/a 2 NX", "DEL f/absent", "COPY f/a b")),
        *((text, 0) for text in ("SET f/ttl 2", "EXPIRE f/ttl 9", "PERSIST f/ttl", "DEL f/ttl", "GET f/a")),
        *((text, 1) for text in ("SET f/a 2", "FLUSHDB", "SWAPDB 1 2")),
    ],
)
def test_write_that_changes_nothing_that_clients_keep_neither_waits_nor_ends_the_period(leader, command, database):
    before = leader.ask(b"f/")
    assert not leader.waits(command, database=database)
    assert leader.ask(b"f/") == before


def test_key_that_has_expired_may_be_kept_as_absent(leader):
    leader.advance(300)
    assert leader.state() is LeaseState.LEASED
    assert leader.waits("SET f/brief 2 EX 9")


def test_locks_do_not_wait(leader):
    assert leader.waits("SET f/a 2")
    assert locks.decode(leader.answers[leader.offer(locks.encode(locks.ACQUIRE, b"f/a", 1, 1000, 0))])


def test_period_lasts_only_while_leases_follow_without_a_gap(leader):
    first = leader.ask(b"f/")
    leader.advance(LEASE_MS - 1)
    assert leader.ask(b"f/") == first
    leader.advance(LEASE_MS)
    [(state, period)] = leader.ask(b"f/")
    assert state is LeaseState.LEASED
    assert period not in (0, first[0][1])


def test_rest_doubles_for_a_steady_writer_and_shrinks_after_a_pause(leader):
    rests_ms = []
    for number in range(5):
        leader.command(f"SET f/a new{number}")
        leader.advance(LEASE_MS + 1)
        rests_ms.append(leader.lease())
    assert rests_ms == [1000, 2000, 4000, 8000, 16_000]
    leader.command("SET f/a later")
    leader.advance(LEASE_MS + 1)
    assert leader.lease() == 1000


def test_new_leader_waits_for_the_leases_of_the_old_one_and_begins_a_new_period(leader):
    before = leader.ask(b"f/")
    leader.advance(LEASE_MS - 1)
    leader.machine._host.lead()
    assert not leader.waits("SET free 2")
    waiter_id = leader.command("SET f/a 2")
    leader.advance(LEASE_MS - 1)
    assert waiter_id not in leader.answers
    leader.advance(2)
    assert leader.answers[waiter_id] == OK
    leader.machine._host.agree(LEVEL)
    leader.lease()
    assert leader.ask(b"f/") != before


def test_prefix_that_nobody_asks_for_is_forgotten_by_later_leaders_too(leader):
    leader.advance(LEASE_MS)
    assert leader.shown() == {b"f/": LeaseState.IDLE}
    leader.advance(20_000)
    assert leader.shown() == {}
    leader.machine._host.lead()
    assert not leader.waits("SET f/a 2")


def test_renewal_writes_nothing_to_the_log(leader):
    index = leader.machine._host.index
    leader.ask(b"f/")
    assert leader.machine._host.index == index


@pytest.mark.parametrize(
    ("options", "state"),
    [({"level": LEVEL - 1}, LeaseState.UPGRADE_TRIAL), ({"allows": False}, LeaseState.LEADER_CLOCK)],
)
def test_leader_that_may_not_grant_says_why(options, state):
    (leader := Grantor(**options)).ask(b"f/")
    leader.advance(5000)
    assert (leader.ask(b"f/"), leader.shown()) == ([(state, 0)], {b"f/": state})
    assert not leader.waits("SET f/a 1")


def test_prefix_that_does_not_fit_is_reported(leader):
    leader.lease(*(b"%d/" % number for number in range(PREFIXES - 1)))
    assert leader.ask(b"late/") == [(LeaseState.TOO_MANY_PREFIXES, 0)]
    assert (leader.shown()[b"late/"], leader.shown()[b"0/"]) == (LeaseState.TOO_MANY_PREFIXES, LeaseState.LEASED)


@pytest.mark.parametrize("prefix", [b"", b"ten", b"tenure:limits", b"x" * (MAX_PREFIX_BYTES + 1)])
def test_prefix_that_can_never_be_leased_is_refused(leader, prefix):
    with pytest.raises(ValueError, match="failed"):
        leader.ask(prefix)


def test_eviction_spares_leased_keys_and_a_full_store_grants_nothing(leader):
    leader.machine._host.limit(1, EVICTION_POLICIES.index("allkeys-lru"), 1)
    leader.advance(1)
    assert (leader.view.get(b"free"), leader.view.get(b"f/a")) == (None, b"1")
    assert leader.state() is LeaseState.STORE_FULL
    leader.advance(LEASE_MS)
    assert leader.view.get(b"f/a") is None


def test_leased_keys_do_not_push_out_all_others():
    leader = Grantor()
    for number in range(700):
        leader.command(f"SET f/{number} {'x' * 10_000}")
    leader.machine._host.limit(8 << 20, EVICTION_POLICIES.index("allkeys-random"), 1)
    leader.lease()
    for number in range(300):
        assert leader.reply(f"SET other/{number} {'x' * 10_000}") == OK
        leader.advance(10)
        state = leader.state()
    assert state is LeaseState.STORE_FULL
    assert sum(leader.view.get(b"f/%d" % number) is None for number in range(700)) > 50


def test_write_to_a_cache_that_is_full_of_leased_keys_is_neither_refused_nor_evicted():
    leader = Grantor()
    leader.machine._host.limit(8 << 20, EVICTION_POLICIES.index("allkeys-lru"), 1)
    for number in range(900):
        leader.command(f"SET f/{number} {'x' * 10_000}")
        leader.advance(10)
    leader.advance(2000)
    leader.lease()
    for number in range(40):
        assert leader.reply(f"SET other/{number} {'x' * 10_000}") == OK
        leader.advance(10)
    leader.advance(LEASE_MS)
    assert sum(leader.view.get(b"f/%d" % number) is not None for number in range(900)) + 40 < (8 << 20) / 10_000
    assert all(leader.view.get(b"other/%d" % number) for number in range(40))


# ----------------------------------------------------------------------------------------- transactions over groups


def test_step_is_busy_and_says_for_how_long(leader):
    part = transaction.encode(0, 0, {}, [], {b"f/a": (b"1", 0)}, ())  # even the same value: it is applied later
    answer = leader.answers[leader.offer(two_phase_commit.encode(two_phase_commit.PREPARE, ONE, 1, 0, 1000, tail=part))]
    assert two_phase_commit.decode(answer).status == Status.BUSY
    assert answer[3:].endswith(b"for 501 ms, on the prefix 0x662f: the command was not executed\r\n")
    assert leader.decide(ONE, leader.decider_version(), {b"f/a": (b"2", 0)}).status == Status.BUSY
    leader.advance(LEASE_MS)
    assert leader.prepare(writes={b"f/a": (b"2", 0)}).status == Status.DONE


def test_claim_excludes_a_lease(leader):
    leader.advance(LEASE_MS)
    assert leader.prepare(writes={b"f/a": (b"2", 0)}).status == Status.DONE
    leader.advance(5000)
    assert leader.state() is LeaseState.RECENT_WRITES
    leader.finish()
    assert leader.state() is LeaseState.LEASED


# ------------------------------------------------------------------------------------------ callers with little time


def numbered(request: bytes) -> bytes:
    return deduplication.header_for_client(7, 1, 1, request) + request


SET = encode([b"SET", b"f/a", b"2"])


@pytest.mark.parametrize("request_", [HURRIED + SET, numbered(HURRIED + SET), mark_as_impatient(numbered(SET))])
def test_hurried_write_is_refused_and_succeeds_once_the_leases_have_ended(leader, request_):
    assert LeaseWait.parse(leader.answers[leader.offer(request_)]).prefix == b"f/"
    leader.advance(LEASE_MS - 1)
    assert (leader.state(), leader.view.get(b"f/a")) == (LeaseState.RECENT_WRITES, b"1")
    leader.advance(1)
    assert leader.answers[leader.offer(request_)] == OK


def test_resent_write_is_never_refused_since_an_earlier_copy_may_be_executed(leader):
    assert leader.offer(mark_as_retry(numbered(HURRIED + SET))) not in leader.answers


def test_hurry_does_not_pass_to_the_next_request(leader):
    leader.offer(HURRIED + SET)
    assert leader.waits("SET f/a 2")


def test_pipeline_waits_once_for_all_its_prefixes_and_keeps_its_order(leader):
    leader.lease(b"f/", b"g/")
    waiter_ids = [leader.command(text, lane=1) for text in ("SET f/a 2", "SET free 2", "SET g/a 2", "GET g/a")]
    assert not leader.waits("SET other 1", lane=2)
    leader.advance(LEASE_MS - 1)
    assert leader.state(b"g/") is LeaseState.RECENT_WRITES
    leader.advance(2)
    assert list(leader.answers)[-4:] == waiter_ids


@pytest.mark.parametrize("wrap", [bytes, numbered])
def test_withdrawal_drops_the_waiting_write_with_everything_behind_it(leader, wrap):
    dropped = [leader.command(text, lane=1) for text in ("INCR f/a", "INCR free")]
    kept = leader.command("INCR f/a", lane=2)
    leader.offer(wrap(b"\x07\x02"), lane=1)
    assert all(leader.answers[waiter_id].startswith(b"-TRYAGAIN") for waiter_id in dropped)
    assert leader.answers[leader.command("INCR free", lane=1)] == b":2\r\n"
    leader.advance(LEASE_MS + 1)
    assert leader.answers[kept] == b":2\r\n"


def test_withdrawal_spares_the_writes_of_an_earlier_connection_in_the_same_lane(leader):
    earlier, _ = leader.command("INCR f/a", lane=1), leader.command("INCR free", lane=1)
    leader.offer(b"\x07\x01", lane=1)
    leader.advance(LEASE_MS + 1)
    assert leader.answers[earlier] == b":2\r\n"


def test_withdrawal_spares_a_write_that_waits_for_a_claim(leader):
    leader.prepare(writes={b"free": (b"5", 0)})
    waiter_id = leader.command("INCR free", lane=1)
    leader.offer(b"\x07\x01", lane=1)
    leader.finish()
    assert leader.answers[waiter_id] == b":6\r\n"
