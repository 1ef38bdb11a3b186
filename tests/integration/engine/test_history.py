"""A member's latency histograms and its history of lease lapses."""

import os
import subprocess
import sys
import time
from bisect import bisect_left
from dataclasses import replace

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.processes import PACKAGES, Process
from tests.harness.timing import NO_ELECTIONS, SHORT_PROMISES, STABLE
from tests.harness.waiting import HANG_S, wait_until

from tenure._core.clock import now_ns
from tenure.config import Config
from tenure.errors import Timeout


def lapses(engine, cause):
    return [one for one in engine.history()["lapses"] if one["cause"] == cause]


def test_histograms_record_each_call_once_with_a_plausible_latency():
    with LocalCluster(1) as cluster:
        store = cluster.leader
        for kind, call in (("write", lambda: store.increment("n")), ("quorum_read", store.engine.linearizable_read)):
            call()
            began_ns = time.monotonic_ns()
            before = store.engine.history()["histograms"][kind]
            call()
            after = store.engine.history()["histograms"][kind]
            took_ns = after["sum_ns"] - before["sum_ns"]
            assert 0 < took_ns < time.monotonic_ns() - began_ns
            before["counts"][bisect_left(after["bounds_ns"], took_ns)] += 1
            assert after["counts"] == before["counts"]


def test_history_keeps_the_last_sixteen_lapses_with_the_next_leader():
    with LocalCluster(2) as cluster:
        for _ in range(36):
            leader = cluster.leader_id()
            term = cluster.engines[leader].status().term
            cluster.engines[leader].transfer_leadership(3 - leader)
        engine = cluster.engines[leader]
        wait_until(lambda: engine.history()["lapses"][-1]["ended_ns"], "the end of the lapse")
        found = engine.history()["lapses"]
    assert len(found) == 16
    assert found == sorted(found, key=lambda one: one["began_ns"])
    assert (found[-1]["cause"], found[-1]["term"], found[-1]["next_leader"]) == ("transfer", term, 3 - leader)


def test_no_quorum_lapse_counts_fallback_reads():
    with LocalCluster(2, config=replace(NO_ELECTIONS, promise_s=6)) as cluster:
        leader = cluster.leader.engine
        leader.linearizable_read()
        cluster.kill(3 - leader.member_id)
        wait_until(lambda: leader.try_lease_read() is None, "the end of the lease")
        before = leader.status().counters["reads"]

        def has_asked():
            with pytest.raises(Timeout):
                leader.lease_read(timeout=0.2)
            leader.configuration()  # wait for the loop to process the read
            return leader.status().counters["reads"] > before

        wait_until(has_asked)
        assert [(one["quorum_reads"], one["ended_ns"]) for one in lapses(leader, "no_quorum")] == [(1, 0)]


@pytest.mark.parametrize(("graceful", "cause"), [(False, "leader_lost"), (True, "handed_over")])
def test_new_leader_records_the_previous_leaders_lapse(graceful, cause):
    with LocalCluster(config=STABLE if graceful else SHORT_PROMISES) as cluster:
        old, began_ns = cluster.leader_id(), now_ns()
        for store in cluster.stores.values():
            store.increment("n")
        term = cluster.engines[old].status().term
        cluster.stop(old, graceful=graceful)
        new = cluster.engines[cluster.leader_id() if graceful else cluster.elect()]
        wait_until(lambda: new.history()["lapses"][-1]["ended_ns"], "the end of the lapse")
        lapse, *later = new.history()["lapses"]
    assert all(one["term"] > term for one in later)  # a stall may add later lapses
    assert (lapse["cause"], lapse["term"], lapse["next_leader"]) == (cause, term, new.member_id)
    assert began_ns < lapse["began_ns"] < lapse["ended_ns"] < now_ns()


PAUSE = """
import os, signal, time, tenure.testing
with tenure.testing.Cluster(1, config=tenure.Config(stall_limit_s=60, call_timeout_s=60)) as cluster:
    engine = cluster.leader.engine
    while engine.status().counters["lease_renewals"] < 2:
        time.sleep(0.01)
    os.kill(os.getpid(), signal.SIGSTOP)
    engine.linearizable_read()
    print(engine.history()["lapses"][-1]["cause"])
"""


def test_lapse_after_sigstop_is_attributed_to_a_pause():
    environment = os.environ | {"PYTHONPATH": str(PACKAGES)}
    with Process([sys.executable, "-c", PAUSE], env=environment, stdout=subprocess.PIPE) as process:
        os.waitpid(process.pid, os.WUNTRACED)
        time.sleep(Config().election_timeout_s)  # longer than any lease
        process.resume()
        assert process.communicate(timeout=HANG_S)[0] == b"paused\n"
