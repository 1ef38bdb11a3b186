"""A member whose state diverges from the leader's stops and reports the error."""

import asyncio
import itertools
import logging
from dataclasses import replace

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until

from tenure._redis.codec import encode
from tenure._store.machine import KeyValueMachine
from tenure._store.store_driver import StoreDriver
from tenure.engine import State
from tenure.errors import StateDiverged

from .situations import stop_unheard

SNAPSHOTS = replace(STABLE, snapshot_every=20)


def set_command(number, value=b"value"):
    return encode((b"SET", b"key%06d" % (number % 1000), b"%08d" % number + value))


def different_machine():
    """A machine with a key that no log entry wrote."""
    store = StoreDriver()
    store.lead(1, 0)
    store.begin_atomic_write()
    store.string(0, b"stray", b"bit")
    entry = store.entry()
    store.logged(0)
    store.apply(0, 1, entry)
    store.follow()
    return store.machine()


def compared(engine):
    return engine.status().counters["hashes_compared"]


def write(engine, count, *, first=0):
    async def run():
        await asyncio.gather(*[engine.aio.propose(set_command(n)) for n in range(first, first + count)])

    asyncio.run(run())


@pytest.fixture
def cluster(clusters):
    return clusters(3, machine=KeyValueMachine)


def test_members_with_matching_state_hashes_keep_running(cluster):
    leader = cluster.leading_engine()
    followers = [engine for engine in cluster.engines.values() if engine is not leader]
    begin = [compared(engine) for engine in followers]
    firsts = itertools.count(0, 200)

    def are_compared_between_writes():
        write(leader, 200, first=next(firsts))
        return all(compared(engine) > before + 1 for engine, before in zip(followers, begin, strict=True))

    wait_until(are_compared_between_writes)
    under_load = [compared(engine) for engine in followers]
    wait_until(
        lambda: all(compared(e) > n for e, n in zip(followers, under_load, strict=True)), "compared at rest as well"
    )
    assert compared(leader) == 0
    assert all(engine.state in (State.LEADER, State.FOLLOWER) for engine in cluster.engines.values())


def test_diverged_follower_stops_and_logs_the_error(cluster, caplog):
    caplog.set_level(logging.ERROR, "tenure.engine")
    leader = cluster.leading_engine()
    odd = next(id for id, engine in cluster.engines.items() if engine is not leader)
    cluster.stop(odd)
    cluster.machine = different_machine
    engine = cluster.start(odd)
    write(leader, 10)
    wait_until(lambda: engine.state is State.FAILED, "the member has found nothing")

    status = engine.status()
    assert status.failure == "state_diverged"
    with pytest.raises(StateDiverged) as caught:
        engine.linearizable_read()
    assert caught.value.cause == "state_diverged"
    assert caught.value.own_hash != caught.value.leader_hash
    assert 0 < caught.value.index <= leader.status().last_index
    wait_until(lambda: any("state_diverged" in record.message for record in caplog.records), "nothing was logged")
    record = next(record for record in caplog.records if "state_diverged" in record.message)
    assert (record.event, record.member, record.cause) == ("failed", odd, "state_diverged")
    assert f"{caught.value.leader_hash:016x}" in record.message

    write(leader, 10, first=10)
    assert leader.state is State.LEADER
    assert sum(one.state is State.FAILED for one in cluster.engines.values()) == 1


def test_diverged_member_fails_on_every_restart_until_the_defect_is_fixed(cluster):
    leader = cluster.leading_engine()
    odd = next(id for id, engine in cluster.engines.items() if engine is not leader)
    cluster.machine = different_machine
    for _ in range(2):
        cluster.stop(odd)
        engine = cluster.start(odd)
        wait_until(lambda engine=engine: engine.state is State.FAILED, "the member has found nothing")
    cluster.stop(odd)
    cluster.machine = KeyValueMachine  # the faulty state was never persisted
    engine = cluster.start(odd)
    wait_until(lambda: compared(engine) > 0, "the member is not compared")
    assert engine.state is State.FOLLOWER


def test_state_hashes_are_compared_after_a_snapshot_install(clusters):
    cluster = clusters(3, machine=KeyValueMachine, config=SNAPSHOTS)
    late = cluster.follower_ids()[0]
    leader = stop_unheard(cluster, late)
    last, written = leader.status().last_index, 0
    while leader.status().first_index <= last + 1:
        write(leader, 1000, first=written)
        written += 1000
        assert written < 500_000, "the log is not compacted"
    engine = cluster.start(late)
    wait_until(lambda: engine.status().counters["snapshots_installed"] == 1, "no snapshot came")
    wait_until(lambda: compared(engine) > 0, "the member is not compared")
    write(leader, 10, first=written)
    before = compared(engine)
    wait_until(lambda: compared(engine) > before, "the member is not compared any more")
    assert engine.state is State.FOLLOWER


def test_python_state_machines_without_a_hash_are_not_compared(three, clusters):
    leader = three.leading_engine()
    leader.propose(b"a=1")
    control = clusters(2, machine=KeyValueMachine).following_engines()[0]
    wait_until(lambda: compared(control) >= 2)
    assert all(compared(engine) == 0 for engine in three.engines.values())
