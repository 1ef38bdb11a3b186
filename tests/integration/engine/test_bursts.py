"""The leader keeps leading during a burst of slow requests."""

import asyncio

import pytest
from tests.harness.speed import took_less
from tests.harness.timing import FAILOVER

from tenure._redis.codec import decode, encode
from tenure._store.machine import KeyValueMachine

REQUESTS = 500


@pytest.mark.long
@pytest.mark.speed
def test_burst_of_slow_requests_does_not_cause_an_election(clusters):
    """Evaluating the burst in one loop iteration would delay heartbeats."""
    leader = clusters(3, machine=KeyValueMachine).leading_engine()
    leader.propose(encode((b"SETBIT", b"bits", b"%d" % (2**27 - 1), b"1")))
    count = encode((b"BITCOUNT", b"bits"))  # scans 16 MiB
    before = leader.status()

    async def burst():
        return await asyncio.gather(*[leader.aio.propose(count) for _ in range(REQUESTS)])

    assert {decode(result.value) for result in asyncio.run(burst())} == {1}
    after = leader.status()
    assert after.counters["passes"] - before.counters["passes"] > REQUESTS / 10
    assert (after.term, after.leader) == (before.term, leader.member_id)
    took_less(after.counters["longest_pass_ns"] / 1e9, FAILOVER.election_timeout_s)
