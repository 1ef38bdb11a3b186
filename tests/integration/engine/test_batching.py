"""Under load, requests are batched into few log entries without starvation."""

import time

import pytest
from tests.harness.speed import fast_enough
from tests.harness.timing import NO_ELECTIONS
from tests.harness.waiting import wait_until

from tenure._host.python.completions import CompletionInbox
from tenure._host.python.host_core import PROPOSE
from tenure._redis.codec import encode
from tenure._store.machine import KeyValueMachine
lazy from tenure.engine import NativeEngine

REQUEST = encode((b"SET", b"k", b"x"))


@pytest.fixture
def cut_off(clusters) -> NativeEngine:
    """A leader whose followers are gone, so nothing in its log can commit, and its requests stay pending."""
    cluster = clusters(3, machine=KeyValueMachine, config=NO_ELECTIONS)
    leader = cluster.leading_engine()
    leader.propose(REQUEST)
    for id in cluster.follower_ids():
        cluster.kill(id)
    return leader


def entries(leader: NativeEngine) -> int:
    return int(leader.status().counters["proposals"])


@pytest.mark.speed
def test_many_requests_are_batched_into_few_entries(cut_off):
    """The loop defers a request, and evaluates it with others in a later iteration."""
    inbox, before, passes = CompletionInbox(), entries(cut_off), cut_off.status().counters["passes"]
    for tag in range(1000):
        cut_off._core.post(PROPOSE, REQUEST, 0, inbox, tag)
        next_at = time.monotonic() + 0.00005  # give the loop time to pick it up
        while time.monotonic() < next_at:
            pass
    cut_off.configuration()  # wait for the loop to process the requests
    passes = cut_off.status().counters["passes"] - passes
    made = entries(cut_off) - before
    assert made <= passes / 2 + 10
    fast_enough(made < 0.4 * passes + 10, f"{made} entries in {passes} passes")


def test_lone_request_does_not_wait_forever_for_a_batch(cut_off):
    inbox = CompletionInbox()
    for tag in range(6):  # all but the first two wait for a batch that never fills
        before = entries(cut_off)
        cut_off._core.post(PROPOSE, REQUEST, 0, inbox, tag)
        wait_until(lambda before=before: entries(cut_off) > before, f"request {tag} enters the log")
