"""When a process renews its locks, gives them up as lost, and releases them. The store and the time are simulated."""

import asyncio
import contextlib
import math
import threading
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from tenure._api import problems
from tenure._api.codec import locks
from tenure._api.codec_python import split_lock
from tenure._process.waiting import Notifier
from tenure._services.locks import backlog, renewal_batches
from tenure._services.locks import renewals as module
from tenure._services.locks.acquisitions import NOT_RENEWED, Acquisition, LockOptions
from tenure._services.locks.blocks import Caller
from tenure._services.locks.renewals import Renewals, give_back_all, has_acquisitions
from tenure._wire.varints import decode_varint, encode_varint
from tenure.errors import Closed, InvalidArgument, MemberFailed, OutcomeUnknown, Refused, Timeout, Unauthorized

# These TTLs are safe for 2.1, 4.2 and 42 s, and are renewed every 0.35, 0.7 and 7 s.
SHORT_S, TTL_S, LONG_S = 2.7, 5.4, 54
SILENCE = "silence"
KINDS = {locks.RENEW: "renew", locks.RENEW_MANY: "renew", locks.RELEASE: "release", locks.ACQUIRE: "cancel"}
OTHER_THREAD = -1


class Request(NamedTuple):
    at_s: float
    kind: str
    names: str
    timeout_s: float


class Store:
    """Gives the `answers` first, and then the true ones. Locks have names of one letter."""

    def __init__(self, clock):
        self.traits = SimpleNamespace(longest_safe_ttl_s=math.inf, counts_wall_clock=False, may_lose_renewals=False)
        self.clock, self.holders, self.ttls_ms, self.on_death = clock, {}, {}, {}
        self.requests, self.answers, self.delay_s, self.closed = [], [], 0.0, False
        self.restore, self.restore_checks = 0, []

    def is_closed(self):
        return self.closed

    def release_on_death(self, request, *, is_wanted):
        self.on_death[split_lock(request)[0].decode()] = is_wanted

    def receive(self, request, timeout_s):
        name, head, ttl, _, tail = split_lock(request)
        kind, listed = locks.kind_of(request), {name: decode_varint(head, 3 + len(name))[0]}
        if kind == locks.RENEW_MANY:
            listed, offset = {}, decode_varint(tail, 2)[1]
            while offset + 2 < len(tail):
                listed[tail[offset + 1 : offset + 2]], offset = decode_varint(tail, offset + 2)
        if KINDS[kind] == "renew":
            assert {self.ttls_ms[name] for name in listed} == {decode_varint(ttl)[0]}
        names = b"".join(sorted(listed)).decode()
        self.requests.append(Request(self.clock.elapsed_s, KINDS[kind], names, round(timeout_s, 3)))
        if self.answers:
            return self.answers.pop(0)
        held = [self.holders.get(name) == holder for name, holder in listed.items()]
        if kind == locks.RELEASE and all(held):
            del self.holders[name]
        return [*held, False].index(False) if kind == locks.RENEW_MANY else 7 * all(held)

    def send(self, request, timeout_s):
        return encode_varint(self.receive(request, timeout_s))

    async def send_async(self, request, timeout_s):
        answer = self.receive(request, timeout_s)
        await self.clock.wait(timeout_s if answer is SILENCE else self.delay_s)
        if isinstance(answer, int):
            return encode_varint(answer)
        raise Timeout if answer is SILENCE else answer

    async def read_last_restore(self, timeout_s):
        self.restore_checks.append((self.clock.elapsed_s, timeout_s))
        if isinstance(self.restore, Exception):
            raise self.restore
        return self.restore

    def seen(self, kind):
        return [(request.at_s, request.names) for request in self.requests if request.kind == kind]


class Block:
    """The code that holds a lock. It runs in the test's thread, unless another `thread` is given."""

    def __init__(self, thread=None, *, shares_the_loop=False):
        self.caller = SimpleNamespace(thread=thread or threading.get_ident())
        self.entries, self.is_abandoned = {"with": None}, False
        self._is_concurrent, self._shares_the_loop = bool(thread) or shares_the_loop, shares_the_loop

    def is_open(self):
        return bool(self.entries) and not self.is_abandoned

    def runs_concurrently_with(self, caller):
        return caller.thread and self._is_concurrent and self.is_open()

    def needs_thread_of(self, caller):
        return caller.thread and self._shares_the_loop


class Process:
    """A process with its `Renewals`. `problems` has the code, subject and text of each notice for operators."""

    def __init__(self, clock, background, monkeypatch):
        class SimulatedNotifier(Notifier):
            def wait_for(self, condition, timeout_s=math.inf):
                return background.run(partial(self.wait_for_async, condition, timeout_s))

        hooks = SimpleNamespace(install_exit_hooks=lambda: None, watch_sigterm=lambda: None)
        monkeypatch.setattr(module, "exit_hooks", hooks)
        monkeypatch.setattr(module, "Notifier", SimulatedNotifier)
        monkeypatch.setattr(module, "read_last_restore", Store.read_last_restore)
        monkeypatch.setattr(module, "all_renewals", SimpleNamespace(get_if_created=lambda: self.renewals))
        monkeypatch.setattr(problems, "report", lambda _, *notice, **__: self.problems.append(notice))
        monkeypatch.setattr(problems, "log", lambda *_, **__: None)
        self.clock, self.background, self.advance = clock, background, background.advance
        self.store, self.renewals, self.problems = Store(clock), Renewals(), []

    def request(self, name="a", ttl=TTL_S, store=None, block=None):
        options = LockOptions(store or self.store, name.encode(), ttl, release_on_death=True)
        self.renewals.add(lock := Acquisition(options, block or Block()))
        return lock

    def hold(self, *arguments, **keywords):
        options = (lock := self.request(*arguments, **keywords)).options
        options.backend.holders[options.name], options.backend.ttls_ms[options.name] = lock.holder, options.ttl_ms
        lock.token = 7
        lock.record_grant(lock.start_request(), options.safe_ttl_s)
        self.renewals.keep(lock)
        return lock

    def lost(self):
        return "".join(sorted(name.decode() for code, name, _ in self.problems if code == "lock_lost"))

    def is_idle(self):
        renewals = self.renewals
        return not (renewals.acquisitions or renewals.holding or renewals._busy or self.background.needs)


@pytest.fixture
def process(clock, background, monkeypatch):
    yield (process := Process(clock, background, monkeypatch))
    assert [notice for notice in process.problems if notice[0] != "lock_lost"] == []


@pytest.fixture
def store(process):
    return process.store


# ------------------------------------------------------------------------------------------------------------ renewals


@pytest.mark.parametrize(("ttl", "interval_s"), [(SHORT_S, 0.35), (TTL_S, 0.7), (LONG_S, 7)])
def test_lock_is_renewed_six_times_in_its_safe_time(process, store, ttl, interval_s):
    lock = process.hold(ttl=ttl)
    process.advance(7.5 * interval_s)
    assert store.requests == [(round(step * interval_s, 3), "renew", "a", 2 * interval_s) for step in range(1, 8)]
    assert (lock.is_lost(), process.background.needs) == (False, {lock})
    assert process.renewals.holding == {(store, b"a"): lock}


def test_renewal_counts_from_when_it_was_sent(clock, process, store):
    lock, store.delay_s = process.hold(), 0.25
    process.advance(1)
    assert lock.valid_until == pytest.approx(clock.now_s - 0.3 + 4.2)


def test_renewal_extends_the_time_on_the_wall_clock_too(process, store, monkeypatch):
    monkeypatch.setattr("tenure._services.locks.acquisitions.time", SimpleNamespace(time=process.clock.read))
    store.traits.counts_wall_clock = True
    lock = process.hold()
    process.advance(5)
    assert not lock.is_lost()


def test_short_lock_wakes_the_task_that_sleeps_for_a_long_one(process, store):
    process.hold("a", LONG_S)
    process.advance(0.1)
    process.hold("b", SHORT_S)
    process.advance(0.4)
    assert store.seen("renew") == [(0.45, "b")]


@pytest.mark.parametrize(
    ("later_s", "ttl", "renewals"),
    [
        pytest.param(0.17, TTL_S, [(0.7, "ab")], id="a quarter of an interval early"),
        pytest.param(0.18, TTL_S, [(0.7, "a"), (0.88, "b")], id="too early"),
        pytest.param(0.43, SHORT_S, [(0.7, "a"), (0.7, "b")], id="another TTL"),
        pytest.param(0.44, SHORT_S, [(0.7, "a"), (0.79, "b")], id="too early for that TTL"),
    ],
)
def test_renewals_that_are_nearly_due_are_sent_together(process, store, later_s, ttl, renewals):
    process.hold("a")
    process.advance(later_s)
    process.hold("b", ttl)
    process.advance(0.9 - later_s)
    assert store.seen("renew") == renewals


def test_each_store_renews_its_own_locks(clock, process, store):
    process.hold("a")
    process.hold("b", store=(other := Store(clock)))
    process.advance(1)
    assert (store.seen("renew"), other.seen("renew")) == ([(0.7, "a")], [(0.7, "b")])


@pytest.mark.parametrize(("count", "size", "batches"), [(1001, 10, [500, 500, 1]), (100, 1024, [48, 48, 4])])
def test_batches_are_limited_in_locks_and_bytes(count, size, batches):
    options = SimpleNamespace(backend=None, ttl_ms=1)
    held = [SimpleNamespace(options=options, name_and_holder=bytes(size if odd % 2 else 1)) for odd in range(count)]
    found = list(renewal_batches.batches_of(held))
    assert ([*map(len, found)], [lock for batch in found for lock in batch]) == (batches, held)


@pytest.mark.parametrize("gone", ["a", "c", "e", "bd", "abcde"])
def test_only_the_locks_that_the_leader_denies_are_lost(clock, process, store, gone):
    held = {name: process.hold(name) for name in "abcde"}
    for name in gone:
        del store.holders[name.encode()]
    process.advance(0.75)
    assert process.lost() == gone
    assert all("an operator revoked it" in text for _, _, text in process.problems)
    assert all((lock.valid_until > clock.now_s + 4) is (name not in gone) for name, lock in held.items())
    process.advance(1)
    assert not set(gone) & set("".join(names for at_s, names in store.seen("renew") if at_s > 0.7))


@pytest.mark.parametrize(
    ("error", "names", "sizes"),
    [
        (Refused(), "abcd", [4, 2, 2]),
        (InvalidArgument(), "ab", [2, 1, 1]),
        (Refused(), "a", [1]),
        (Timeout(), "abcd", [4]),
        (OutcomeUnknown(), "abcd", [4]),
    ],
    ids=repr,
)
def test_refused_batch_is_halved_and_a_failed_one_waits_for_its_next_time(clock, process, store, error, names, sizes):
    held = [process.hold(name) for name in names]
    store.answers = [error]
    process.advance(1)
    assert [len(request.names) for request in store.requests] == sizes
    assert {lock.valid_until > clock.now_s + 3.5 for lock in held} == {len(sizes) > 1}
    process.advance(0.5)
    assert (store.seen("renew")[-1], process.lost()) == ((1.4, names), "")


def test_lock_is_lost_as_soon_as_its_safe_time_ends_without_an_answer(process, store):
    store.answers = [Timeout(), *[SILENCE] * 9]
    process.hold()
    process.advance(4.19)
    assert process.lost() == ""
    assert [(request.at_s, request.timeout_s) for request in store.requests] == [(0.7, 1.4), (1.4, 1.4), (2.81, 1.39)]
    process.advance(0.015)
    assert process.lost() == "a"
    assert NOT_RENEWED in process.problems[0][2]
    process.advance(3)
    assert len(store.requests) == 3


def test_batch_waits_for_its_answer_while_any_of_its_locks_could_still_be_saved(process, store):
    process.hold("a").valid_until -= 3
    process.hold("b").valid_until -= 2.5
    process.advance(0.75)
    assert store.requests == [(0.7, "renew", "ab", 1)]


@pytest.mark.parametrize(
    ("many", "after_s", "is_own_store", "is_refused"),
    [(1, 1.3, True, False), (1, 1.5, True, True), (2, 1.5, True, False), (1, 1.5, False, False), (1, 2.8, True, False)],
)
def test_new_lock_must_wait_while_a_process_with_many_is_behind(
    clock, process, store, monkeypatch, many, after_s, is_own_store, is_refused
):
    monkeypatch.setattr(backlog, "MANY_LOCKS", many)
    process.hold()
    store.delay_s = 2
    process.advance(0.75)
    store.delay_s = 0
    process.advance(after_s - 0.75)
    lock = process.request("b", store=store if is_own_store else Store(clock))
    with pytest.raises(Timeout, match="behind with renewing") if is_refused else contextlib.nullcontext():
        process.renewals.backlog.wait(lock, clock.now_s)
    assert lock.may_be_held is not is_refused


def test_large_batches_of_a_process_with_many_locks_wait_for_each_other(process, store, monkeypatch):
    for name in ("MANY_LOCKS", "LARGE_BATCH_LOCKS", "MAX_LARGE_BATCHES"):
        monkeypatch.setattr(backlog, name, 2)
    monkeypatch.setattr(renewal_batches, "MAX_BATCH_LOCKS", 2)
    for name in "abcdefg":
        process.hold(name)
    store.delay_s = 0.1
    process.advance(1)
    assert [(at_s, len(names)) for at_s, names in store.seen("renew")] == [(0.7, 2), (0.7, 2), (0.7, 1), (0.8, 2)]


def test_slow_renewal_is_not_sent_twice_and_its_late_answer_revives_nothing(process, store):
    lock, store.delay_s = process.hold(), 4
    process.advance(4.25)
    assert process.lost() == "a"
    process.advance(3)
    assert (lock.is_lost(), store.seen("renew")) == (True, [(0.7, "a")])


@pytest.mark.parametrize(("change", "renewals"), [("forgotten", []), ("postponed", [(0.9, "a")])])
def test_outdated_entry_of_the_timetable_causes_no_renewal(process, store, change, renewals):
    lock = process.hold()
    process.advance(0.2)
    if change == "forgotten":
        process.renewals.forget(lock)
    else:
        lock.record_grant(lock.start_request(), lock.options.safe_ttl_s)
        process.renewals.keep(lock)
    process.advance(0.75)
    assert store.seen("renew") == renewals


@pytest.mark.parametrize("pause_s", [4.25, 100])
def test_lock_that_expired_while_the_process_was_paused_is_not_renewed(clock, process, store, pause_s):
    process.hold()
    process.advance(0.1)
    clock.advance(pause_s)
    process.advance(0.1)
    assert (process.lost(), store.requests) == ("a", [])


@pytest.mark.parametrize("answer", [7, 0])
@pytest.mark.parametrize("is_released", [True, False])
def test_answer_after_the_end_of_the_block_is_no_loss_and_no_grant(process, store, answer, is_released):
    lock, store.delay_s, store.answers = process.hold(), 0.1, [answer]
    process.advance(0.75)
    lock.block.entries.clear()
    if is_released:
        lock.end()
    process.advance(0.1)
    assert (process.lost(), bool(lock.valid_until)) == ("", not is_released)


def test_unexpected_error_in_one_half_is_reported_after_the_other_half_is_renewed(clock, process, store):
    held = [process.hold(name) for name in "ab"]
    store.answers = [Refused(), ZeroDivisionError()]
    process.advance(1)
    assert [notice[:2] for notice in process.problems] == [("task_failed", b"renewing locks")]
    assert all(lock.valid_until > clock.now_s + 3.5 for lock in held)
    process.problems.clear()


def test_task_that_fails_is_reported_and_restarted(process, store, monkeypatch):
    failures = [ZeroDivisionError()]

    def fail_once():
        if failures:
            raise failures.pop()

    monkeypatch.setattr(module.exit_hooks, "watch_sigterm", fail_once)
    process.hold()
    process.advance(0.9)
    assert (store.seen("renew"), process.problems.pop()[:2]) == ([(0.7, "a")], ("task_failed", b"renewing locks"))


def test_task_that_cannot_start_for_lack_of_memory_starts_later(background, process, store):
    def fail_once(coroutine):
        coroutine.close()
        background.spawn = background.create_task
        raise MemoryError

    background.spawn = fail_once
    process.hold()
    process.advance(0.9)
    assert store.seen("renew") == [(0.7, "a")]


def test_task_ends_when_no_lock_is_held_and_starts_again_with_the_next(background, process, store):
    lock = process.hold(ttl=LONG_S)
    process.advance(0.1)
    process.renewals.abandon(lock)
    process.advance(2)
    assert not asyncio.all_tasks(background)
    process.hold("b")
    process.advance(0.9)
    assert store.seen("renew") == [(2.8, "b")]


@pytest.mark.parametrize(
    ("ttl", "may_lose_renewals", "checks"), [(LONG_S, False, [(3, 3), (6, 3)]), (TTL_S, False, []), (LONG_S, True, [])]
)
def test_only_long_locks_look_for_restores(process, store, ttl, may_lose_renewals, checks):
    store.traits.may_lose_renewals, store.restore = may_lose_renewals, Timeout()
    process.hold("a", ttl)
    process.hold("b", ttl)
    process.advance(6.5)
    assert store.restore_checks == checks


@pytest.mark.parametrize(("restore", "renewals"), [(0, []), (5, []), (9, [(3, "a")])])
def test_lock_that_is_older_than_a_restore_is_renewed_once_at_once(clock, process, store, restore, renewals):
    process.hold("a", LONG_S)
    process.hold("b", LONG_S, other := Store(clock))
    waiting = process.request("c")
    store.restore = restore
    process.advance(6.5)
    assert (store.seen("renew"), other.requests, waiting.seen_restore) == (renewals, [], 0)


def test_renewal_that_was_sent_before_a_restore_was_noticed_does_not_count_as_having_survived_it(process, store):
    lock, store.delay_s = process.hold(ttl=LONG_S), 2.5
    process.advance(7.5)
    store.restore = 9
    process.advance(2.25)
    assert (lock.seen_restore, lock.survived_restore) == (9, 0)


# ------------------------------------------------------------------------------------------------------------ releases


def test_lock_that_cannot_be_held_is_forgotten_without_a_request(process, store):
    lock = process.request()
    assert has_acquisitions([store])
    assert not has_acquisitions([object()])
    lock.may_be_held = False
    process.renewals.abandon(lock)
    process.advance(1)
    assert (store.requests, store.on_death, process.is_idle()) == ([], {"a": False}, True)


def test_forgetting_an_earlier_acquisition_keeps_the_current_holder_of_its_name(process, store):
    earlier, current = process.hold(), process.hold()
    process.renewals.forget(earlier)
    assert (process.renewals.holding, store.on_death) == ({(store, b"a"): current}, {})


@pytest.mark.parametrize(("ttl", "released_at_s"), [(TTL_S, 0.7), (LONG_S, 1)])
def test_lock_of_an_interrupted_block_is_released_by_the_next_renewal_or_scan(process, store, ttl, released_at_s):
    lock = process.hold(ttl=ttl)
    process.advance(0.1)
    lock.block.is_abandoned = True
    process.advance(1)
    assert [request[:2] for request in store.requests] == [(released_at_s, "release")]
    assert (lock.is_lost(), lock.valid_until, lock.may_be_held, process.is_idle()) == (True, 0, False, True)


def test_release_that_failed_in_the_caller_is_repeated_at_once(process, store):
    lock = process.hold(ttl=SHORT_S)
    process.advance(0.1)
    lock.block.entries.clear()
    process.renewals.release_later(lock)
    assert not process.background.needs
    process.advance(0.1)
    assert (store.requests, lock.is_lost()) == ([(0.1, "release", "a", 1)], False)


@pytest.mark.parametrize(
    ("was_granted", "answers", "times_s", "may_be_held"),
    [
        pytest.param(True, [], [0], False, id="released"),
        pytest.param(True, [0], [0], False, id="already expired"),
        pytest.param(False, [], [0, 0.1, 2.1], True, id="its acquire request may still arrive"),
        pytest.param(False, [0, 7], [0, 0.1], False, id="its acquire request has arrived late"),
        pytest.param(True, [Timeout(), OutcomeUnknown(), Closed()], [0, 0.25, 0.5, 0.75], False, id="an outage"),
        pytest.param(True, [MemoryError(), MemberFailed()], [0, 0.25, 0.5], False, id="a failed member"),
        pytest.param(True, [Unauthorized()], [0], True, id="a permanent refusal"),
        pytest.param(True, [SILENCE] * 9, [0, 2.05, 4.1], True, id="no answer for a whole TTL"),
    ],
)
def test_release_of_an_abandoned_lock(process, store, was_granted, answers, times_s, may_be_held):
    lock, store.answers = process.hold() if was_granted else process.request(), list(answers)
    process.renewals.abandon(lock)
    process.advance(8)
    assert store.requests == [(at_s, "release", "a", 1.8) for at_s in times_s]
    assert (lock.may_be_held, lock.is_lost(), process.is_idle()) == (may_be_held, False, True)


@pytest.mark.parametrize("answer", [Timeout(), 0], ids=repr)
@pytest.mark.parametrize("why", ["closed", "forgotten"])
def test_release_is_not_repeated_once_it_is_pointless(process, store, why, answer):
    lock, store.answers = process.request(), [answer, Closed()]
    process.renewals.abandon(lock)
    process.advance(0.05)
    if why == "closed":
        store.closed = True
    else:
        process.renewals.forget(lock)
    process.advance(5)
    assert len(store.requests) == (1 if (why, answer) == ("forgotten", 0) else 2)


def test_only_one_release_keeps_asking_a_failed_member(process, store):
    store.answers = [MemberFailed()] * 5
    for name in "abc":
        process.renewals.abandon(process.hold(name))
    process.advance(2)
    assert [names for at_s, names in store.seen("release") if 0 < at_s < 0.75] in ([name] * 2 for name in "abc")
    assert (store.holders, process.is_idle()) == ({}, True)


# ------------------------------------------------------------------------------------------------------------- closing


def test_closing_releases_the_locks_of_its_own_store_and_refuses_new_ones(clock, process, store):
    own, foreign = process.hold("a"), process.hold("b", store=(other := Store(clock)))
    waiting = process.request("c")
    give_back_all([store], None)
    assert (own.is_lost(), foreign.is_lost(), waiting.is_lost(), process.lost()) == (True, False, False, "")
    assert (store.holders, list(process.renewals.acquisitions), clock.elapsed_s) == ({}, [foreign], 0)
    with pytest.raises(Closed):
        process.renewals.keep(waiting)
    with pytest.raises(Closed):
        process.request("d")
    assert [lock.may_be_held for lock in process.renewals.acquisitions] == [True, False]
    process.hold("a", store=other, block=Block(OTHER_THREAD))


@pytest.mark.parametrize(
    ("answers", "kinds"),
    [
        ([7], ["release"]),
        ([0, 0], ["release", "cancel"]),
        ([0, 7], ["release", "cancel", "release"]),
        ([0, MemberFailed()], ["release", "cancel"]),
        ([MemberFailed()], ["release"]),
    ],
)
def test_closing_cancels_an_acquire_request_that_may_still_arrive(process, store, answers, kinds):
    process.request()
    store.answers = list(answers)
    give_back_all([store], None)
    assert [request.kind for request in store.requests] == kinds


@pytest.mark.parametrize(
    ("block", "ends_after_s", "at_exit", "took_s", "is_released"),
    [
        pytest.param(partial(Block, OTHER_THREAD), 0.3, False, 0.3, True, id="another thread ends its block in time"),
        pytest.param(partial(Block, OTHER_THREAD), 9, False, 1, False, id="another thread stays in its block"),
        pytest.param(partial(Block, OTHER_THREAD), 9, True, 1, False, id="a daemon thread at exit"),
        pytest.param(partial(Block, shares_the_loop=True), 9, False, 0, False, id="a task that the wait would stall"),
        pytest.param(partial(Block, shares_the_loop=True), 9, True, 0, True, id="a task that never resumes"),
    ],
)
def test_closing_releases_no_lock_that_is_still_in_use(
    clock, process, store, caplog, block, ends_after_s, at_exit, took_s, is_released
):
    lock = process.hold(block=block())
    process.background.call_later(ends_after_s, process.renewals.abandon, lock)
    give_back_all(None if at_exit else [store], None)
    assert (clock.elapsed_s, not store.holders, lock.is_lost()) == (took_s, is_released, True)
    assert ("still in use at shutdown" in caplog.text) is not is_released
    assert process.is_idle()


@pytest.mark.parametrize(
    ("ttl", "options", "took_s", "warns"),
    [
        (LONG_S, {}, 5, True),
        (SHORT_S, {}, 2.7, False),
        (0.5, {}, 1, False),
        (LONG_S, {"timeout_s": 2}, 2, True),
        (LONG_S, {"block_timeout_s": 0.5}, 5, True),
        (LONG_S, {"block_timeout_s": 0}, 0, False),
    ],
)
def test_closing_waits_for_a_silent_group_only_while_that_can_help(
    clock, process, store, caplog, ttl, options, took_s, warns
):
    process.hold("a", ttl)
    process.hold("b", 0.5)
    store.answers = [SILENCE] * 99
    give_back_all([store], None, **options)
    assert (clock.elapsed_s, "did not answer" in caplog.text, process.is_idle()) == (took_s, warns, True)


def test_closing_releases_from_the_callers_thread_if_no_other_can_start(background, process, store, caplog):
    def run(*_):
        del background.run
        raise RuntimeError

    process.hold()
    process.renewals._removal_notifier = Notifier()
    background.run = run
    give_back_all([store], None)
    assert (store.requests, caplog.text) == ([(0, "release", "a", 5)], "")


def test_daemon_thread_that_takes_a_released_lock_at_exit_ends_quietly(process, store):
    process.hold("a")
    give_back_all(None, SimpleNamespace(thread=OTHER_THREAD))
    process.request("a", block=Block(OTHER_THREAD))
    process.request("b")
    with pytest.raises(SystemExit):
        process.request("a")
    give_back_all(None, Caller())
    assert isinstance(process.renewals.refusal(), Closed)


@pytest.mark.parametrize(("answer", "delay_s", "took_s"), [(7, 0.3, 0.3), (Refused(), 0.3, 0.3), (SILENCE, 0, 1)])
def test_closing_waits_briefly_for_its_own_announcements(clock, process, store, answer, delay_s, took_s):
    store.answers, store.delay_s = [answer], delay_s
    process.renewals.announce(store, locks.encode(locks.RELEASE, b"a", 1))
    give_back_all([other := Store(clock)], None)
    assert not has_acquisitions([other])
    assert (has_acquisitions([store]), process.renewals.is_announcing(None), clock.elapsed_s) == (True, True, 0)
    give_back_all([store], None)
    assert (store.requests, clock.elapsed_s) == ([(0, "release", "a", 5)], took_s)
    process.advance(5)
    assert not has_acquisitions([store])
