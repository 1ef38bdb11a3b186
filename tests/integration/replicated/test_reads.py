"""`wait_for`, and reads that accidentally modify the state."""

import asyncio
import collections
import contextlib
import math
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

from tenure.coordinator import Coordinator
from tenure.errors import Closed, CommandFailed, InvalidArgument, MemberFailed, Timeout
from tenure.replicated import Replicated

from .stock import Stock


@pytest.fixture(params=["blocking", "asyncio"])
def wait_for(request):
    if request.param == "blocking":
        return lambda member, *args, **how: member.wait_for(*args, **how)
    return lambda member, *args, **how: asyncio.run(member.aio.wait_for(*args, **how))


class Pins:
    """A `wait_for` predicate that records the states it sees."""

    def __init__(self, least=1):
        self.least, self.seen = least, []

    def __call__(self, stock):
        self.seen.append(dict(stock.left))
        return stock.count("pin") >= self.least and stock.count("pin")


@pytest.mark.parametrize("id", [1, 2])
def test_wait_for_returns_first_truthy_result_without_polling_the_leader(three, wait_for, id):
    member, pins = three.replicas[id], Pins(2)
    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(wait_for, member, pins)
        wait_until(lambda: pins.seen)
        reads = member.engine.status().counters["reads"]
        three.replicas[3].call(Stock.add, "pin")
        wait_until(lambda: "pin" in pins.seen[-1])
        with pytest.raises(CommandFailed):
            three.replicas[3].call(Stock.spoil)
        three.replicas[3].call(Stock.add, "pin")
        assert result.result(HANG_S) == 2
    assert member.engine.status().counters["reads"] == reads
    assert {seen["hat"] for seen in pins.seen} == {2}, "no half of a command is seen"
    assert wait_for(member, Pins()) == 2


def test_wait_for_predicate_is_not_reevaluated_while_idle(stock, wait_for):
    stock.call(Stock.add, "hat")
    with pytest.raises(Timeout, match=r"timed out before .* a true result"):
        wait_for(stock, pins := Pins(), timeout=1.2)
    assert len(pins.seen) == 1


@pytest.mark.parametrize("end", ["member", "engine", "failure"])
def test_wait_for_raises_when_the_member_closes_or_fails(stock, wait_for, end):
    pins = Pins()
    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(wait_for, stock, pins, timeout=math.inf)
        wait_until(lambda: pins.seen)
        if end == "failure":
            stock.engine._runner._edge.fail(1)
        else:
            (stock if end == "member" else stock.engine).close()
        with pytest.raises(MemberFailed if end == "failure" else Closed):
            result.result(HANG_S)


def test_waiting_on_a_leaderless_follower_requires_max_age(three, wait_for):
    follower = three.replicas[2]
    follower.call(Stock.add, "pin")
    wait_until(lambda: follower.read(Pins()) and follower.engine._core.applied.fresh_ns)
    three.kill(3)
    three.kill(1)
    assert wait_for(follower, Pins(), max_age=3600) == 1
    with pytest.raises(Timeout, match=r"quorum|deadline passed"):
        wait_for(follower, Pins(), timeout=0.05)


def test_wait_for_raises_when_only_the_coordinator_closes(stock, wait_for, monkeypatch):
    monkeypatch.setattr(stock, "coordinator", Coordinator(stock.engine, close_engine=False))
    with ThreadPoolExecutor(1) as pool, contextlib.closing(stock.engine):
        result = pool.submit(wait_for, stock, pins := Pins(), timeout=math.inf)
        wait_until(lambda: pins.seen)
        stock.coordinator.close()
        assert isinstance(result.exception(HANG_S), Closed)


def test_wait_for_propagates_errors_and_rejects_generators_and_nesting(stock, wait_for):
    with pytest.raises(KeyError):
        wait_for(stock, lambda state: state.left["pin"])
    with pytest.raises(InvalidArgument, match="generator"):
        wait_for(stock, lambda state: (name for name in state.left))
    with pytest.raises(InvalidArgument, match="wait_for cannot be called inside"):
        stock.read(lambda _: wait_for(stock, Pins()))


def test_async_wait_for_uses_no_threads_and_cleans_up_on_cancellation(stock):
    async def many():
        await stock.aio.call(Stock.add, "hat")
        threads, functions = threading.active_count(), [Pins(1 + number % 10) for number in range(1000)]
        tasks = [asyncio.create_task(stock.aio.wait_for(one)) for one in functions]
        never = asyncio.create_task(stock.aio.wait_for(Pins(99)))
        for _ in range(10):
            await stock.aio.call(Stock.add, "pin")
            assert threading.active_count() <= threads
        results = await asyncio.gather(*tasks)
        never.cancel()
        await asyncio.wait([never])
        return all(result >= one.least for result, one in zip(results, functions, strict=True))

    assert asyncio.run(many())
    assert not stock.engine._guarded_machine.changes._tasks


def test_async_lease_read_completes_without_suspending(stock):
    def is_immediate():
        with pytest.raises((StopIteration, RuntimeError)) as caught:  # RuntimeError if there is no lease yet
            stock.aio.read(Pins(0)).send(None)
        return caught.type is StopIteration

    stock.call(Stock.add, "hat")
    wait_until(is_immediate)
    stock.close()
    with pytest.raises(Closed):
        asyncio.run(stock.aio.read(Pins(0)))


class Defaulting(Stock):
    def __init__(self):
        self.left = collections.defaultdict(int)


@pytest.mark.parametrize("is_idle", [False, True])
def test_read_that_mutates_a_defaultdict_is_reported_once(tmp_path, caplog, is_idle):
    message = "Defaulting.left has changed outside a command"
    with Replicated(Defaulting, tmp_path, config=STABLE) as member:
        member.call(Stock.add, "hat")
        with pytest.raises(CommandFailed):
            member.call(Stock.spoil)
        member.read(lambda state: state.left["hat"] + state.count("coat"))
        member.call(Stock.add, "pin")
        assert message not in caplog.text
        for article in ("coat", "scarf"):
            member.read(lambda state, article=article: state.left[article])
            if is_idle:
                wait_until(lambda: message in caplog.text)
            member.call(Stock.add, "hat")
            assert caplog.text.count(message) == 1


class Queueing(Defaulting):
    def __init__(self):
        super().__init__()
        self.waiting = ["ann"]


CHANGING_READS = pytest.mark.parametrize(
    "change",
    [lambda state: state.left["coat"], lambda state: state.waiting.pop(), lambda state: state.left.pop("hat")],
    ids=["lookup", "list", "removal"],
)


def contents(state):
    return dict(state.left), list(state.waiting)


@CHANGING_READS
def test_change_by_a_read_is_undone_before_the_next_command(change):
    with LocalCluster(3, machine=Queueing) as cluster:
        reader = cluster.replicas[cluster.wait_for_leader()]
        for count in (1, 2, 3):
            assert reader.call(Stock.add, "hat") == count
            for member in cluster.replicas.values():
                assert member.read(contents) == ({"hat": count}, ["ann"])
            for id in (reader.engine.member_id, reader.engine.member_id % 3 + 1):
                cluster.replicas[id].read(change)


@CHANGING_READS
@pytest.mark.parametrize("takes_snapshot", [False, True])
def test_change_by_a_read_reaches_no_snapshot(tmp_path, change, takes_snapshot):
    with Replicated(Queueing, tmp_path, config=STABLE) as member:
        member.call(Stock.add, "hat")
        member.read(change)
        if takes_snapshot:
            with contextlib.suppress(InvalidArgument):
                member.engine.take_snapshot()
    with Replicated(Queueing, tmp_path, config=STABLE) as member:
        assert member.read(contents) == ({"hat": 1}, ["ann"])
