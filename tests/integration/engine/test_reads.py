"""Timeouts, retries and errors of quorum reads."""

import math
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import replace

import pytest
from tests.harness.forms import both_forms
from tests.harness.local_cluster import LocalCluster
from tests.harness.message_tap import MessageTap
from tests.harness.network import Network
from tests.harness.speed import took_less
from tests.harness.timing import FAILOVER, NO_ELECTIONS, STABLE
from tests.harness.waiting import HANG_S, wait_until

from tenure.engine._runtime.outcome import Code
from tenure.engine._runtime.submissions import Submissions
from tenure.engine.protocol import healthy
from tenure.errors import Closed, Timeout

from .dictionary import Dictionary

LIMIT_S = 2.0
ATTEMPT_S = 1.5  # the election timeout, after which a read is retried


def leave_alone(cluster):
    """Kill all members but one follower and return it. Its next request will be lost."""
    follower, other = cluster.following_engines()
    follower.linearizable_read(timeout=HANG_S)
    other.close(graceful=False)
    for id in cluster.running():
        if id != follower.member_id:
            cluster.kill(id)
    return follower


@pytest.mark.speed
@pytest.mark.parametrize("timeout", [None, LIMIT_S])
def test_first_attempt_counts_towards_the_read_timeout(clusters, timeout):
    config = replace(STABLE, election_timeout_s=ATTEMPT_S, call_timeout_s=LIMIT_S)
    left_alone = leave_alone(clusters(3, config=config))
    began = time.monotonic()
    with pytest.raises(Timeout, match="no quorum"):
        left_alone.linearizable_read(timeout=timeout)
    assert time.monotonic() - began >= LIMIT_S
    took_less(time.monotonic() - began, LIMIT_S + ATTEMPT_S - 0.4)


def test_read_that_a_stalled_member_never_started_is_retried(one, monkeypatch):
    engine = one.engines[1]
    call, outcomes = engine._calls.call, [(Code.GIVEN_UP, 0, 0, 0, None)]
    monkeypatch.setattr(engine._calls, "call", lambda *given: outcomes.pop() if outcomes else call(*given))
    assert engine.linearizable_read(timeout=HANG_S) >= 1
    assert not outcomes


@pytest.mark.parametrize("link", [(2, 1), (1, 2)], ids=["request", "answer"])
def test_read_lost_in_a_disconnect_is_retried_without_an_election_timeout(clusters, link):
    with Network() as network, ThreadPoolExecutor() as pool:
        cluster = clusters(3, config=NO_ELECTIONS, network=network)
        follower = cluster.engines[2]
        follower.linearizable_read()
        network.cut(link)
        written = cluster.engines[1].propose(b"a=1").index
        reading = pool.submit(follower.linearizable_read)
        assert not wait([reading], 0.3).done
        network.drop(link)
        network.heal()
        assert reading.result() >= written


@both_forms
@pytest.mark.parametrize("timeout", [2 * HANG_S, math.inf])
def test_read_is_retried_after_an_attempt_times_out(monkeypatch, form, timeout):
    """Only the calling side gets a short attempt timeout, so the host's timers cannot cause the retry."""
    monkeypatch.setattr("tenure.engine.native.Submissions", lambda *given: Submissions(*given[:-1], FAILOVER))
    with (
        ThreadPoolExecutor(1) as pool,
        Network() as network,
        LocalCluster(2, machine=Dictionary, config=NO_ELECTIONS, network=network) as cluster,
    ):
        follower, tap = cluster.engines[2], MessageTap(network.directions[2, 1])
        wait_until(lambda: healthy(follower), "the follower has finished the read that it makes at its start")
        written = cluster.engines[1].propose(b"a=1").index
        tap.holds.add("MsgReadIndex")
        reading = pool.submit(form(follower).linearizable_read, timeout=timeout)
        wait_until(lambda: len(tap.held) >= 2, "two requests are lost")
        tap.holds.clear()
        assert reading.result(HANG_S) >= written


def test_read_waits_for_the_first_election(clusters):
    cluster = clusters(3, is_elected=False)
    assert all(engine.linearizable_read() >= 1 for engine in cluster.engines.values())


def test_pending_read_raises_closed_when_the_engine_closes(three):
    left_alone, found = leave_alone(three), []

    def read():
        try:
            found.append(left_alone.linearizable_read())
        except Closed as closed:
            found.append(closed)

    reader = threading.Thread(target=read)
    reader.start()
    reader.join(0.3)
    assert not found
    left_alone.close(graceful=False)
    reader.join(HANG_S)
    assert isinstance(found[0], Closed)
    with pytest.raises(Closed):
        left_alone.linearizable_read()


def test_status_applied_index_never_lags_a_returned_result(clusters):
    """Pinned to one core, so that the woken caller preempts the host's loop."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(cores)})  # new threads inherit the affinity
    try:
        engine = clusters(1).leading_engine()
        for number in range(300):
            index = engine.propose(b"k=%d" % number).index
            assert engine.status().applied_index >= index
            assert engine.status().applied_index >= engine.linearizable_read()
    finally:
        os.sched_setaffinity(0, cores)
