"""Quorum reads that cannot be confirmed: whichever way a call goes, time limit, errors and answers are the same."""

from __future__ import annotations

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
ATTEMPT_S = 1.5  # an election timeout: after that, a read is put again


def leave_alone(cluster):
    """A follower whose two peers have just vanished silently, so its next request is lost."""
    follower, other = cluster.following_engines()
    follower.linearizable_read(timeout=HANG_S)
    other.close(graceful=False)
    for id in cluster.running():
        if id != follower.member_id:
            cluster.kill(id)
    return follower


@pytest.mark.speed
@pytest.mark.parametrize("timeout", [None, LIMIT_S])
def test_what_the_first_attempt_took_is_part_of_the_time_limit(clusters, timeout):
    config = replace(STABLE, election_timeout_s=ATTEMPT_S, call_timeout_s=LIMIT_S)
    left_alone = leave_alone(clusters(3, config=config))
    began = time.monotonic()
    with pytest.raises(Timeout, match="no quorum"):
        left_alone.linearizable_read(timeout=timeout)
    assert time.monotonic() - began >= LIMIT_S
    took_less(time.monotonic() - began, LIMIT_S + ATTEMPT_S - 0.4)


def test_an_attempt_that_a_stalled_member_never_began_is_repeated(one, monkeypatch):
    engine = one.engines[1]
    call, outcomes = engine._calls.call, [(Code.GIVEN_UP, 0, 0, 0, None)]
    monkeypatch.setattr(engine._calls, "call", lambda *given: outcomes.pop() if outcomes else call(*given))
    assert engine.linearizable_read(timeout=HANG_S) >= 1
    assert not outcomes


@pytest.mark.parametrize("link", [(2, 1), (1, 2)], ids=["request", "answer"])
def test_a_read_that_was_lost_with_a_connection_waits_for_no_election_timeout(clusters, link):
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
def test_a_read_is_sent_again_after_an_attempt_has_timed_out(monkeypatch, form, timeout):
    """Only the calls get a short election timeout, which limits an attempt. The host's own timers cannot help."""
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


def test_a_read_without_a_leader_is_confirmed_once_there_is_one(clusters):
    cluster = clusters(3, is_elected=False)
    assert all(engine.linearizable_read() >= 1 for engine in cluster.engines.values())


def test_a_read_that_waits_learns_that_the_engine_is_closed(three):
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


def test_the_status_is_never_behind_an_answer(clusters):
    """On one core: a thread woken by an answer runs at once, ahead of what the loop has still to do."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(cores)})  # threads that are started now inherit it
    try:
        engine = clusters(1).leading_engine()
        for number in range(300):
            index = engine.propose(b"k=%d" % number).index
            assert engine.status().applied_index >= index
            assert engine.status().applied_index >= engine.linearizable_read()
    finally:
        os.sched_setaffinity(0, cores)
