"""The leader keeps leading during a burst of slow requests."""

from __future__ import annotations

import asyncio
import time
import timeit
from dataclasses import replace

from tests.harness.speed import fast_enough

from tenure._redis.codec import decode, encode
from tenure._store.machine import KeyValueMachine

from .cluster import BUSY_ELECTION_S, FAST


def test_a_burst_of_costly_requests_costs_no_leadership(clusters):
    """Fails when all of them are evaluated in one pass: no member hears from the leader meanwhile."""
    cluster = clusters(3, machine=KeyValueMachine, config=replace(FAST, election_timeout_s=BUSY_ELECTION_S))
    leader = cluster.leader()
    leader.propose(encode((b"SETBIT", b"bits", b"%d" % (2**27 - 1), b"1")), timeout=20)
    count = encode((b"BITCOUNT", b"bits"))  # of 16 MiB
    each_s = min(timeit.repeat(lambda: leader.propose(count), number=1, repeat=5))  # a busy machine delays some
    many = int(4 * BUSY_ELECTION_S / each_s) + 1
    term = leader.status().term

    async def burst():
        return await asyncio.gather(*[leader.aio.propose(count, timeout=60) for _ in range(many)])

    begun = time.monotonic()
    assert {decode(result.value) for result in asyncio.run(burst())} == {1}
    fast_enough(
        time.monotonic() - begun > BUSY_ELECTION_S,
        "the machine was busy while the cost was measured, so the burst was too short",
    )
    fast_enough(
        (leader.status().term, leader.status().leader) == (term, leader.member_id), "the leader lost its office"
    )
