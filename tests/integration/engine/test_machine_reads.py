"""`Coordinator.read` always sees an up-to-date state between two commands."""

import asyncio
import contextlib
import dataclasses
import gc
import signal
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from unittest import mock

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

from tenure._store.machine import KeyValueMachine
from tenure.coordinator import Coordinator
from tenure.engine._machines import guarded_machine
from tenure.engine.protocol import healthy
from tenure.errors import Closed, CommandFailed, InvalidArgument, MemberFailed, Refused, TenureError, Timeout

from .ledger import GatedLedger, Ledger, PlainLedger

SHORT_S = 0.05


class PausingLedger(GatedLedger):
    """`pause NAME` leaves an account half changed until the test opens the gate."""

    def on_pause(self, name):
        self.accounts[name] = "half"
        self.waiting.set()
        assert self.gate.wait(HANG_S)
        self.accounts[name] = 1


def accounts(ledger):
    return dict(ledger.accounts)


@pytest.fixture
def pool():
    with ThreadPoolExecutor(8) as threads:
        yield threads


@pytest.fixture
def shop(pool, clusters):
    return Coordinator(clusters(1, machine=PausingLedger).engines[1])


@pytest.fixture(params=["blocking", "asyncio"])
def read(request):
    """Call the blocking or asyncio `read`."""
    if request.param == "blocking":
        return lambda coordinator, function, **how: coordinator.read(function, **how)
    return lambda coordinator, function, **how: asyncio.run(coordinator.aio.read(function, **how))


@contextlib.contextmanager
def stalled(shop, pool, command):
    """Send a command, and keep the machine in `on_pause` or `restore`."""
    ledger = shop.engine.state_machine
    ledger.gate.clear()
    answer = pool.submit(shop.dispatch, command)
    assert ledger.waiting.wait(HANG_S)
    try:
        yield answer
    finally:
        ledger.gate.set()


@contextlib.contextmanager
def reading(shop, pool, then=accounts):
    """Keep another thread inside a read."""
    entered, leave = threading.Event(), threading.Event()

    def stay(ledger):
        entered.set()
        assert leave.wait(HANG_S)
        return then(ledger)

    result = pool.submit(shop.read, stay)
    assert entered.wait(HANG_S)
    try:
        yield result
    finally:
        leave.set()


def wait_for_writer(shop):
    wait_until(lambda: not shop.engine._guarded_machine.lock.admits(0), "the apply thread bars new readers")


def quorum_reads(engine):
    return engine.status().counters["reads"]


def test_read_waits_for_the_current_command_to_finish(shop, pool, read):
    with stalled(shop, pool, b"pause a"):
        with pytest.raises(Timeout, match="timed out waiting for the state machine"):
            read(shop, accounts, timeout=timedelta(seconds=SHORT_S))
        assert not shop.engine._guarded_machine.waiting, "commands would pause for a reader that has left"
        seen = pool.submit(read, shop, accounts)
    assert seen.result(HANG_S) == {"a": 1}


def test_a_read_sees_neither_a_failed_command_nor_the_rollback(shop, pool, read):
    shop.dispatch(b"add a 5")
    with stalled(shop, pool, b"break a") as answer:
        for max_age in (None, 3600):
            with pytest.raises(Timeout):
                read(shop, accounts, timeout=SHORT_S, max_age=max_age)
        seen = pool.submit(read, shop, accounts, max_age=3600)
    assert seen.result(HANG_S) == {"a": 5}
    assert isinstance(answer.exception(HANG_S), CommandFailed)


def test_replay_after_a_rollback_never_exposes_an_older_state(shop, pool):
    """Covers a reader whose fence preceded the rollback, or even the commands."""
    ledger, lock = shop.engine.state_machine, shop.engine._guarded_machine.lock
    admitted = []
    for _ in range(3000):  # more than one batch of the replay
        last = pool.submit(shop.dispatch, b"add a 1")
    last.result(HANG_S)
    wait_until(lambda: shop.read(accounts) == {"a": 3000})
    on_add = ledger.on_add
    ledger.on_add = lambda *arguments: (admitted.append(lock.admits(0)), on_add(*arguments))[1]
    unlock, opened_at = shop.engine._guarded_machine._unlocked, []
    unlock._wakers.add(lambda: opened_at.append(accounts(ledger)))
    with pytest.raises(CommandFailed):
        shop.dispatch(b"break a")
    assert shop.read(accounts) == {"a": 3000}
    assert admitted == [False] * 3000
    assert opened_at
    assert all(state == {"a": 3000} for state in opened_at)


def test_readers_run_concurrently_and_block_commands(shop, pool):
    with reading(shop, pool) as first, reading(shop, pool) as second:
        answer = pool.submit(shop.dispatch, b"add a 1")
        wait_for_writer(shop)
        with pytest.raises(Timeout):  # so readers cannot starve the command
            shop.read(accounts, timeout=SHORT_S)
    assert first.result(HANG_S) == second.result(HANG_S) == {}
    assert answer.result(HANG_S).value == b"1"


def test_nested_read_sees_same_state_while_a_command_is_pending(shop, pool):
    other = Coordinator(shop.engine)
    with reading(shop, pool, then=lambda _: (shop.read(accounts), asyncio.run(other.aio.read(accounts)))) as nested:
        answer = pool.submit(shop.dispatch, b"add a 1")
        wait_for_writer(shop)
    assert nested.result(HANG_S) == ({}, {})
    assert answer.result(HANG_S).value == b"1"


def test_read_function_can_read_and_write_another_state_machine(shop, clusters):
    other = Coordinator(clusters(1, machine=Ledger).engines[1])
    assert shop.read(lambda _: (other.dispatch(b"add b 2").value, other.read(accounts))) == (b"2", {"b": 2})


def test_reader_is_not_starved_by_a_long_batch(shop, pool):
    ledger, has_read = shop.engine.state_machine, threading.Event()
    ledger.on_slow = lambda: (has_read.wait(0.1), ledger.on_add("a", 1))[1]

    async def send_all():
        await asyncio.gather(*(shop.aio.dispatch(b"slow") for _ in range(500)))

    with stalled(shop, pool, b"pause b"):
        sent = pool.submit(asyncio.run, send_all())
        wait_until(lambda: shop.engine.status().commit_index >= shop.engine.applied_index + 501)
    wait_until(lambda: "a" in ledger.accounts)
    applied = shop.read(accounts)["a"]
    has_read.set()
    sent.result(HANG_S)
    assert applied < 500


@pytest.mark.parametrize(
    "call",
    ["dispatch", "dispatch_once", "linearizable_read", "aio.dispatch", "aio.dispatch_once", "aio.linearizable_read"],
)
def test_calls_that_wait_for_commands_raise_inside_a_read(shop, call):
    calls = {
        "dispatch": lambda _: shop.dispatch(b"add a 1"),
        "dispatch_once": lambda _: shop.dispatch_once(b"add a 1"),
        "linearizable_read": lambda _: shop.linearizable_read(),
        "aio.dispatch_once": lambda _: asyncio.run(shop.dispatch_once_for_asyncio(b"add a 1", None)),
        "aio.linearizable_read": lambda _: asyncio.run(shop.aio.linearizable_read()),
        "aio.dispatch": lambda _: asyncio.run(shop.aio.dispatch(b"add a 1")),
    }
    with pytest.raises(InvalidArgument, match="inside a function passed to read"):
        shop.read(calls[call])
    assert shop.dispatch(b"add a 1").value == b"1"


async def coroutine_function(ledger):
    return ledger.accounts


async def asynchronous_generator(ledger):
    yield ledger.accounts


@pytest.mark.parametrize(
    "function",
    [coroutine_function, asynchronous_generator, lambda ledger: (name for name in ledger.accounts)],
    ids=["coroutine", "asynchronous generator", "generator"],
)
def test_coroutine_and_generator_read_functions_are_rejected(shop, read, function):
    with pytest.raises(InvalidArgument, match="after the call has ended"):
        read(shop, function)
    assert shop.dispatch(b"add a 1").value == b"1"


@pytest.mark.parametrize("how", [{"max_age": -1}, {"max_age": float("nan")}, {"max_age": "1"}, {"timeout": "1"}])
def test_invalid_arguments_are_rejected_even_under_a_lease(shop, read, how):
    with pytest.raises(InvalidArgument, match=next(iter(how))):
        read(shop, accounts, **how)


def test_exception_or_signal_in_a_read_function_releases_the_lock(shop, read):
    with pytest.raises(KeyError):
        read(shop, lambda ledger: ledger.accounts["missing"])
    before = signal.signal(signal.SIGUSR1, lambda *_: 1 / 0)
    try:
        with pytest.raises(ZeroDivisionError):
            read(shop, lambda _: signal.raise_signal(signal.SIGUSR1))
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert shop.dispatch(b"add a 1").value == b"1"


def test_slow_read_function_is_logged_by_name(shop, pool, caplog, monkeypatch):
    monkeypatch.setattr(guarded_machine, "SLOW_READER_S", SHORT_S)
    with reading(shop, pool) as result:
        answer = pool.submit(shop.dispatch, b"add a 1")
        wait_until(lambda: "passed to Coordinator.read has not returned" in caplog.text)
    result.result(HANG_S)
    answer.result(HANG_S)
    assert "reading.<locals>.stay" in caplog.text
    caplog.clear()
    shop.read(accounts)
    assert not [record for record in caplog.records if getattr(record, "event", "") == "slow_read"]


def test_a_hanging_reader_does_not_keep_the_engine_from_closing(shop, pool, read):
    with reading(shop, pool):
        answer = pool.submit(shop.dispatch, b"add a 1")
        wait_for_writer(shop)
        waiting = pool.submit(read, Coordinator(shop.engine), accounts, timeout=float("inf"))
        wait_until(lambda: shop.engine._guarded_machine.waiting, "the reader asks for a turn")
        shop.close(graceful=False, timeout=HANG_S)
        assert isinstance(waiting.exception(HANG_S), Closed)
        assert isinstance(answer.exception(HANG_S), TenureError)


def test_reads_raise_after_a_failure_that_cannot_be_rolled_back(clusters, read):
    shop = Coordinator(clusters(1, machine=PlainLedger).engines[1])
    with pytest.raises(TenureError):
        shop.dispatch(b"break a")
    with pytest.raises(MemberFailed):
        read(shop, accounts, max_age=3600)


def test_state_machine_reading_itself_raises_instead_of_deadlocking(shop):
    def on_read():
        with pytest.raises(InvalidArgument, match="by the state machine itself"):
            shop.read(accounts)
        return b"refused"

    shop.engine.state_machine.on_read = on_read
    assert shop.dispatch(b"read").value == b"refused"


def test_read_inside_snapshot_raises_instead_of_deadlocking(shop, monkeypatch):
    """The quorum confirms an index that the machine cannot reach before the snapshot has ended."""
    index, errors = shop.dispatch(b"add a 1").index, []
    monkeypatch.setattr(shop.engine, "try_lease_read", lambda: None)
    monkeypatch.setattr(shop.engine, "linearizable_read", lambda timeout: index + 100)

    def snapshot():
        try:
            Coordinator(shop.engine).read(accounts)
        except TenureError as error:
            errors.append(type(error))
        return []

    shop.engine.state_machine.snapshot = snapshot
    shop.engine.take_snapshot()
    assert errors == [InvalidArgument]


def test_read_calls_a_patched_try_lease_read(shop, read, monkeypatch):
    shop.dispatch(b"add a 1")
    monkeypatch.setattr(shop.engine, "try_lease_read", check := mock.Mock(wraps=shop.engine.try_lease_read))
    assert (read(Coordinator(shop.engine), accounts), check.call_count) == ({"a": 1}, 1)


class Delegating(Coordinator):
    def read(self, function, **options):
        return super().read(function, **options)


@pytest.mark.parametrize("kind", [Coordinator, Delegating])
def test_quorum_read_gets_the_remaining_timeout(clusters, read, kind, monkeypatch):
    engine = clusters(2, machine=Ledger, config=dataclasses.replace(STABLE, call_timeout_s=7200.0)).engines[2]
    follower, confirm = kind(engine), mock.Mock(wraps=engine.linearizable_read)
    monkeypatch.setattr(engine, "linearizable_read", confirm)
    monkeypatch.setattr(engine.aio, "linearizable_read", mock.AsyncMock(side_effect=confirm))
    for timeout, limit_s in ((None, 7200), (timedelta(hours=1), 3600)):
        assert read(follower, accounts, timeout=timeout, max_age=0) == {}
        assert limit_s - HANG_S < confirm.call_args.kwargs["timeout"] < limit_s
    confirm.side_effect = Timeout("no quorum")
    wait_until(lambda: read(follower, accounts, max_age=3600) == {}, "a recent state is read", ignoring=Timeout)


def test_nested_read_on_a_follower_needs_no_extra_quorum_read(clusters, read):
    follower = Coordinator(clusters(2, machine=Ledger).engines[2])
    wait_until(lambda: healthy(follower.engine), "the follower has finished the read that it makes at its start")
    before = quorum_reads(follower.engine)
    assert follower.read(lambda _: read(follower, accounts)) == {}
    assert quorum_reads(follower.engine) == before + 1


def test_read_inside_apply_is_rejected_and_logged_on_every_member(clusters, caplog):
    cluster = clusters(3, machine=Ledger)
    members = [Coordinator(engine) for engine in cluster.engines.values()]
    for member in members:
        member.engine.state_machine.on_read = lambda member=member: member.read(accounts, timeout=float("inf"))
    for member in members:
        with pytest.raises(Refused, match="by the state machine itself"):
            member.dispatch(b"read")
        member.dispatch(b"add a 1")
    errors = [record for record in caplog.records if getattr(record, "event", "") == "read_in_apply"]
    assert len(errors) >= 3
    assert {record.levelname for record in errors} == {"ERROR"}


def test_reader_on_a_busy_event_loop_is_not_starved_by_writes(shop, pool):
    """The write backlog outlasts the read timeout, and the loop is too slow for short pauses in applying."""
    ledger, has_read = shop.engine.state_machine, threading.Event()
    ledger.on_slow = lambda: (has_read.wait(0.03), ledger.on_add("a", 1))[1]

    async def send_all():
        await asyncio.gather(*(shop.aio.dispatch(b"slow", timeout=4 * HANG_S) for _ in range(4000)))

    def other_requests():
        threading.Event().wait(0.04)
        asyncio.get_running_loop().call_soon(other_requests)

    async def read_in_a_busy_loop():
        other_requests()
        return [(await shop.aio.read(accounts))["a"] for _ in range(2)]

    with stalled(shop, pool, b"pause b"):
        sent = pool.submit(asyncio.run, send_all())
        wait_until(lambda: shop.engine.status().commit_index >= shop.engine.applied_index + 4001)
    try:
        wait_until(lambda: "a" in ledger.accounts)
        first, second = asyncio.run(read_in_a_busy_loop())
    finally:
        has_read.set()
    sent.result(HANG_S)
    assert first <= second < 1024, "the apply thread's first batch has so many commands"


def test_async_read_is_immediate_under_a_lease_and_never_blocks_the_loop(shop, pool):
    shop.dispatch(b"add a 1")
    wait_until(shop.try_lease_read)
    with pytest.raises(StopIteration) as finished:
        shop.aio.read(accounts).send(None)
    assert finished.value.value == {"a": 1}

    async def read_while_paused():
        task = asyncio.ensure_future(shop.aio.read(accounts))
        await asyncio.sleep(0)
        assert not task.done()
        shop.engine.state_machine.gate.set()
        return await task

    with stalled(shop, pool, b"pause b"):
        assert asyncio.run(read_while_paused()) == {"a": 1, "b": 1}


@pytest.mark.parametrize(
    ("reads", "max_age", "asks"), [("lease", None, True), ("lease", 3600, False), ("everywhere", None, False)]
)
def test_follower_reads_locally_only_with_a_grant_or_recent_state(clusters, read, reads, max_age, asks):
    cluster = clusters(3, machine=Ledger, config=dataclasses.replace(STABLE, reads=reads))
    follower = Coordinator(cluster.following_engines()[0])
    follower.dispatch(b"add a 1")

    def is_local():
        before = quorum_reads(follower.engine)
        assert read(follower, accounts, max_age=max_age) == {"a": 1}
        return quorum_reads(follower.engine) == before

    assert not is_local() if asks else wait_until(is_local)


def test_a_state_older_than_max_age_is_not_read(clusters, read):
    cluster = clusters(3, machine=Ledger)
    follower = Coordinator(cluster.engines[2])
    follower.dispatch(b"add a 1")
    follower.linearizable_read()
    wait_until(lambda: cluster.engines[2]._core.applied.fresh_ns)
    cluster.kill(3)
    cluster.kill(1)
    threading.Event().wait(2 * SHORT_S)
    assert read(follower, accounts, max_age=timedelta(hours=1)) == {"a": 1}
    with pytest.raises(Timeout, match=r"no quorum|deadline passed"):
        read(follower, accounts, max_age=SHORT_S, timeout=SHORT_S)


def test_max_age_allows_for_a_slow_clock(clusters, read, monkeypatch):
    """A clock may run an eighth slow, so seven measured hours may really be eight."""
    cluster = clusters(2, machine=Ledger)
    follower = Coordinator(cluster.engines[2])
    follower.dispatch(b"add a 1")
    follower.linearizable_read()
    fresh_ns = wait_until(lambda: follower.engine._core.applied.fresh_ns)
    cluster.kill(1)

    def read_after(hours):
        monkeypatch.setattr(guarded_machine, "now_ns", lambda: fresh_ns + round(hours * 3600e9))
        return read(follower, accounts, max_age=timedelta(hours=8), timeout=SHORT_S)

    assert wait_until(lambda: read_after(6.9), ignoring=Timeout) == {"a": 1}
    with pytest.raises(Timeout, match=r"quorum|deadline passed"):
        read_after(7.1)


def test_every_read_uses_a_quorum_when_leases_are_disabled(clusters, read):
    engine = clusters(1, machine=Ledger, config=dataclasses.replace(STABLE, reads="read_index")).engines[1]
    before = quorum_reads(engine)
    assert [read(Coordinator(engine), accounts) for _ in range(3)] == [{}] * 3
    assert quorum_reads(engine) == before + 3


def test_closed_coordinator_rejects_reads_without_affecting_others(shop, read):
    other = Coordinator(shop.engine, close_engine=False)
    other.close()
    for max_age in (None, 3600):
        with pytest.raises(Closed):
            read(other, accounts, max_age=max_age)
    assert read(shop, accounts) == {}


def test_read_can_be_overridden_and_creates_no_reference_cycle(shop):
    class Own(Coordinator):
        def read(self, name):
            return super().read(lambda ledger: ledger.accounts.get(name, "none"))

    assert Own(shop.engine).read("a") == "none"
    gc.disable()
    try:
        dropped = weakref.ref(Coordinator(shop.engine))
        assert dropped() is None
    finally:
        gc.enable()


def test_read_on_a_key_value_machine_raises_and_suggests_kv(clusters):
    with pytest.raises(InvalidArgument, match=r"kv\.snapshot"):
        Coordinator(clusters(1, machine=KeyValueMachine).engines[1]).read(len)
