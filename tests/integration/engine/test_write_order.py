"""One caller's writes are applied in submission order, even while a new leader defers them."""

import time

import pytest
from tests.harness.waiting import HANG_S

from tenure._host.python.completions import CompletionInbox
from tenure._host.python.host_core import PROPOSE
from tenure._redis.codec import encode
from tenure._store.machine import KeyValueMachine
from tenure.coordinator import Coordinator
from tenure.errors import Overloaded

ENOUGH = 1000


def stream(engine) -> list[tuple[int, int]]:
    """Submit writes until ENOUGH succeed. Return their (submission number, log index) pairs."""
    inbox, finished, tag, taken = CompletionInbox(), [], 0, 0
    command = encode((b"SET", b"k", b"x"))
    deadline = time.monotonic() + HANG_S
    while taken < ENOUGH:
        assert time.monotonic() < deadline, "nobody leads"
        tag += 1
        try:
            engine._core.post(PROPOSE, command, 0, inbox, tag)
        except Overloaded:
            time.sleep(0.0005)
        if tag % 16 == 0:
            before = len(finished)
            inbox.drain(finished)
            taken += sum(outcome[0] == 0 for _, outcome in finished[before:])
    engine.linearizable_read()
    inbox.drain(finished)
    return sorted((tag, outcome[1]) for tag, outcome in finished if outcome[0] == 0)


@pytest.mark.parametrize("restarts", [4])
def test_later_writes_do_not_overtake_writes_deferred_by_a_new_leader(clusters, restarts):
    cluster = clusters(1, machine=KeyValueMachine, is_elected=False)
    for _ in range(restarts):
        engine = cluster.engines[1]
        taken = stream(engine)
        assert [index for _, index in taken] == sorted(index for _, index in taken)
        with Coordinator(engine, close_engine=False) as coordinator:
            coordinator.kv.set(b"ends", b"", ex=3600)  # a TTL makes the leader keep the group's time
            coordinator.kv.get(b"ends")
            coordinator.kv.delete(b"k")
        cluster.stop(1)
        cluster.start(1)
