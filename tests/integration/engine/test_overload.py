"""The host's queues: a long queue keeps its order, and a full one refuses work that then never happens."""

import asyncio
import threading
from dataclasses import replace

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.redis_limits import long_time_limits
from tests.harness.timing import SHORT_PROMISES, STABLE, without_sync
from tests.harness.waiting import HANG_S, wait_until, wait_until_async

from tenure._host.python.completions import CompletionInbox
from tenure._host.python.host_core import READ, STEP_DOWN
from tenure._redis.codec import encode
from tenure._store.machine import KeyValueMachine
from tenure.engine import State
from tenure.engine._runtime.outcome import OK, Code
from tenure.errors import Overloaded, TooLarge

from .situations import stuck, without_a_leader

FAST = without_sync(SHORT_PROMISES)
LARGE = 1 << 19  # 128 such commands fill a queue of 64 MiB
MAX_PENDING_READS = 131_072


async def start_all(engine, commands):
    """Submit the commands in order, and return their tasks once the host has taken them."""
    tasks = [asyncio.create_task(engine.aio.propose(command)) for command in commands]
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    await asyncio.to_thread(engine.configuration)
    return tasks


def test_thousands_of_commands_that_waited_for_a_leader_get_their_own_answers(clusters):
    """The lists of waiting and of proposed commands are both shortened while they are in use."""
    cluster = clusters(3, config=FAST)
    engine, count = without_a_leader(cluster), 12_000

    async def run():
        tasks = await start_all(engine, [b"key=%d" % number for number in range(count)])
        await asyncio.to_thread(lambda: cluster.start(3) and cluster.elect(2))
        return [result.value for result in await asyncio.gather(*tasks)]

    assert asyncio.run(run()) == [None, *(b"%d" % number for number in range(count - 1))]


def test_commands_beyond_64_mib_are_refused_while_there_is_no_leader(clusters):
    cluster = clusters(3, config=FAST)
    engine = without_a_leader(cluster)

    async def run():
        tasks = await start_all(engine, [b"%03d=" % number + bytes(LARGE - 4) for number in range(129)])
        with pytest.raises(Overloaded):
            await tasks.pop()
        await asyncio.to_thread(lambda: cluster.start(1) and cluster.elect(1))
        return await asyncio.gather(*tasks, return_exceptions=True)

    accepted = {b"%03d" % number for number, one in enumerate(asyncio.run(run())) if not isinstance(one, Overloaded)}
    assert len(accepted) > 100
    assert cluster.machines[2].values.keys() == accepted


def test_commands_are_refused_while_64_mib_are_committed_but_not_applied(clusters):
    cluster = clusters(1, config=without_sync(replace(STABLE, apply_limit_s=HANG_S, max_uncommitted_bytes=1 << 30)))
    cluster.engines[1].propose(b"accepted=0")

    async def run():
        with stuck(cluster) as engine:
            tasks = []
            for index in range(engine.status().last_index + 1, engine.status().last_index + 129):
                tasks += await start_all(engine, [b"large=" + bytes(LARGE)])
                await wait_until_async(lambda index=index: engine.status().commit_index >= index)
            with pytest.raises(Overloaded):
                await engine.aio.propose(b"refused=1")
        await asyncio.gather(*tasks)

    asyncio.run(run())
    cluster.engines[1].propose(b"accepted=1")
    assert cluster.machines[1].values.keys() == {b"large", b"accepted"}


def test_commands_beyond_64_mib_are_refused_while_a_script_runs():
    async def run(engine):
        writes = [encode((b"SET", b"%d" % number, bytes(1 << 22))) for number in range(16)]
        tasks = await start_all(engine, [encode((b"EVAL", b"while true do end", b"0"))])
        for write in writes:
            tasks += await start_all(engine, [write])
        with pytest.raises(Overloaded):
            await tasks.pop()
        await engine.aio.propose(encode((b"SCRIPT", b"KILL")))
        await asyncio.gather(*tasks)

    with long_time_limits(), LocalCluster(1, config=FAST, redis=True) as cluster:
        asyncio.run(run(cluster.engines[1]))
        assert set(cluster.stores[1].keys()) == {b"%d" % number for number in range(15)}


def test_reads_that_wait_for_the_state_machine_are_limited(clusters):
    cluster = clusters(3, config=replace(STABLE, apply_limit_s=HANG_S))
    follower, outcomes = cluster.engines[2], []
    follower.linearizable_read()
    cluster.machines[2].gate.clear()
    cluster.engines[1].propose(b"a=1")
    inboxes = [CompletionInbox() for _ in range(MAX_PENDING_READS // 4096 + 1)]
    for inbox in inboxes:
        for tag in range(4096):
            follower._core.post(READ, None, 0, inbox, tag)
        follower.configuration()

    def codes():
        for inbox in inboxes:
            inbox.drain(outcomes)
        return [outcome[0] for _, outcome in outcomes]

    assert set(codes()) == {Code.OVERLOADED}
    cluster.machines[2].gate.set()
    wait_until(lambda: len(codes()) == 4096 * len(inboxes))
    assert 0 < codes().count(OK) <= MAX_PENDING_READS


def test_member_keeps_working_while_a_callback_blocks_its_events(clusters):
    cluster = clusters(1, config=FAST)
    engine, may_return = cluster.engines[1], threading.Event()
    engine.register_leader_loss_callback(lambda: may_return.wait(HANG_S))
    try:
        for term in range(engine.status().term, 1500):  # each change of leader makes three of the 4,096 events
            engine._core.call(STEP_DOWN, None, 0, -1)
            cluster.campaign(1)
            wait_until(lambda term=term: engine.status().term > term and engine.state is State.LEADER)
        assert engine.propose(b"a=1").term >= 1500
    finally:
        may_return.set()


def test_oversized_request_that_is_not_forwarded_is_refused(clusters):
    cluster = clusters(1, machine=KeyValueMachine, config=replace(STABLE, max_unit_bytes=1 << 16))
    with pytest.raises(TooLarge):
        cluster.engines[1].propose(encode((b"MSET", b"a", b"1", b"b", bytes(1 << 17))), forward=False)
    assert len(cluster.stores[1]) == 0


def test_transaction_with_an_oversized_value_is_refused_completely(clusters):
    store = clusters(1, machine=KeyValueMachine, config=replace(STABLE, max_unit_bytes=1 << 16)).stores[1]

    def write(transaction):
        transaction["a"], transaction["b"] = b"1", bytes((1 << 16) + 1)

    with pytest.raises(TooLarge):
        store.run(write)
    assert len(store) == 0
