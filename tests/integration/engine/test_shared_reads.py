"""Rule 25: concurrent async reads share a submission, but behave like independent reads."""

import asyncio
import contextlib
import os
from dataclasses import replace

import pytest
from tests.harness.network import Network
from tests.harness.timing import NO_ELECTIONS
from tests.harness.waiting import HANG_S, wait_until

from tenure import errors
from tenure.engine import State


class CountingCore:
    """Wraps the core of an engine, and counts the submissions that event loops post.

    It never wakes the host, so a submission usually stays in the queue until the next tick.
    """

    def __init__(self, engine):
        self.core, self.posts = engine._calls._core, 0
        engine._calls._core = self

    def post(self, kind, data, argument, inbox, tag, wakes):
        self.posts += 1
        return self.core.post(kind, data, argument, inbox, tag, wakes=False)

    def wake(self):
        pass

    def __getattr__(self, name):
        return getattr(self.core, name)


@pytest.fixture
def network():
    with Network() as network:
        yield network


def settle(cluster):
    """Wait until all members replicate normally, and have finished the reads that they make when they start."""
    cluster.leading_engine().propose(b"a=1")
    cluster.converge()
    wait_until(lambda: all(engine._core.gauges()["has_caught_up"] for engine in cluster.engines.values()))


def cut_off_leader(clusters, network, **settings):
    """A leader whose reads wait until the network heals."""
    cluster = clusters(3, config=replace(NO_ELECTIONS, **settings), network=network)
    settle(cluster)
    leader = cluster.leading_engine()
    CountingCore(leader)
    network.cut(*network.links_of(leader.member_id))
    return leader


async def start_reads(engine, *timeouts):
    reads = [asyncio.create_task(engine.aio.linearizable_read(timeout=timeout)) for timeout in timeouts]
    await asyncio.sleep(0)
    return reads


async def start_shared_reads(engine, *timeouts):
    """Start reads that share one submission, retrying if the host dequeues it too early."""
    core = engine._calls._core
    async with asyncio.timeout(HANG_S):
        while True:
            engine.configuration()  # drain earlier submissions
            posts = core.posts
            reads = await start_reads(engine, *timeouts)
            if core.posts == posts + 1:
                return reads
            for read in reads:
                read.cancel()


@pytest.mark.parametrize("is_leader", [True, False], ids=["leader", "follower"])
def test_read_does_not_join_a_submission_already_dequeued_by_the_host(three, is_leader):
    settle(three)
    leader = three.leading_engine()
    engine = leader if is_leader else three.following_engines()[0]

    async def write_and_read():
        # These calls block the loop, so its inbox does not learn that the earlier read has been answered.
        engine.linearizable_read()
        return leader.propose(b"a=1").index, await engine.aio.linearizable_read()

    async def main():
        earlier, (written, later) = await asyncio.gather(engine.aio.linearizable_read(), write_and_read())
        assert earlier < written <= later

    asyncio.run(main())


@pytest.mark.parametrize("cancelled", [(), (0,), (1,), (0, 1)], ids=str)
def test_cancelling_one_read_does_not_cancel_the_shared_submission(clusters, network, cancelled):
    leader = cut_off_leader(clusters, network)

    async def main():
        reads = await start_shared_reads(leader, None, None, None)
        posts = leader._calls._core.posts
        for position in cancelled:
            reads[position].cancel()
        network.heal()
        await asyncio.wait(reads)
        assert tuple(position for position, read in enumerate(reads) if read.cancelled()) == cancelled
        assert {read.result() for read in reads if not read.cancelled()} == {leader.status().applied_index}
        assert leader._calls._core.posts == posts, "no read had to be retried"

    asyncio.run(main())


@pytest.mark.parametrize("timeouts", [(None, 1e-9, 0.05), (1e-9, None, 0.05)], ids=["patient first", "hasty first"])
def test_each_shared_read_has_its_own_timeout(clusters, network, timeouts):
    leader = cut_off_leader(clusters, network)

    async def main():
        reads = await start_shared_reads(leader, *timeouts)
        posts = leader._calls._core.posts
        patient = reads.pop(timeouts.index(None))
        failures = await asyncio.gather(*reads, return_exceptions=True)
        assert [type(failure) for failure in set(failures)] == [errors.Timeout] * 2
        assert not patient.done()
        network.heal()
        assert await patient == leader.status().applied_index
        assert leader._calls._core.posts == posts, "no read had to be retried"

    asyncio.run(main())


def test_each_read_gets_its_own_error_when_the_engine_closes(clusters, network):
    leader = cut_off_leader(clusters, network)

    async def main():
        reads = await start_shared_reads(leader, None, None, None)
        leader.close(graceful=False)
        failures = await asyncio.gather(*reads, return_exceptions=True)
        assert [type(failure) for failure in set(failures)] == [errors.Closed] * 3

    asyncio.run(main())


def test_the_metrics_count_every_read(three):
    follower = three.following_engines()[0]

    def counts():
        follower.configuration()  # wait for the host to update its counters
        latencies = follower._core.history()["histograms"]["quorum_read"]["counts"]
        return [follower.status().counters["reads"], sum(latencies), follower._core.fence.read_counts()[1]]

    async def main():
        await asyncio.gather(*await start_reads(follower, *[None] * 1000))

    before = counts()
    asyncio.run(main())
    assert counts() == [count + 1000 for count in before]


def test_max_pending_reads_counts_each_shared_read(clusters, network):
    leader = cut_off_leader(clusters, network, max_pending_reads=10)

    async def main():
        reads = await start_reads(leader, *[None] * 100)
        leader.configuration()  # wait until the host has dequeued them
        network.heal()
        results = await asyncio.gather(*reads, return_exceptions=True)
        assert [type(result) for result in results] == [int] * 10 + [errors.Overloaded] * 90

    asyncio.run(main())


@pytest.fixture
def failed(one):
    """A failed member. Its host rejects submissions without marking them as taken, so they stay joinable."""
    engine = one.engines[1]
    with contextlib.suppress(errors.OutcomeUnknown, errors.MemberFailed):
        engine.propose(b"!")
    wait_until(lambda: engine.state is State.FAILED)
    return engine


def test_read_does_not_join_a_submission_rejected_by_a_failed_member(failed):
    async def read_twice():
        for _ in range(2):
            with pytest.raises(errors.MemberFailed):
                await failed.aio.linearizable_read(timeout=failed.config.election_timeout_s)

    async def main():
        await asyncio.gather(read_twice(), read_twice())

    asyncio.run(main())


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_forked_child_does_not_join_its_parents_read(failed):
    async def fork_and_read():
        loop = asyncio.get_running_loop()
        if (child := os.fork()) == 0:
            try:
                asyncio._set_running_loop(loop)  # simulate a fork that skips Python's hooks
                with pytest.raises(errors.ForkedProcess):
                    failed.aio.linearizable_read().send(None)
                os._exit(0)
            finally:
                os._exit(1)
        return child

    async def main():
        return await asyncio.gather(failed.aio.linearizable_read(), fork_and_read(), return_exceptions=True)

    _, child = asyncio.run(main())
    assert os.waitpid(child, 0)[1] == 0
