"""Under load, requests are batched: many share few log entries, and none waits for ever."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import pytest
from tests.harness.speed import fast_enough
from tests.harness.timing import NO_ELECTIONS
from tests.harness.waiting import wait_until

from tenure._host.python.completions import CompletionInbox
from tenure._host.python.host_core import PROPOSE
from tenure._redis.codec import encode
from tenure._store.machine import KeyValueMachine

if TYPE_CHECKING:
    from tenure.engine import NativeEngine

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
    """A request that waits for a batch is held in one pass of the loop, and evaluated in a later one with others."""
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


def test_a_request_with_no_others_to_batch_with_still_enters_the_log(cut_off):
    inbox = CompletionInbox()
    for tag in range(6):  # after the first two, each is alone while earlier ones are pending
        before = entries(cut_off)
        cut_off._core.post(PROPOSE, REQUEST, 0, inbox, tag)
        wait_until(lambda before=before: entries(cut_off) > before, f"request {tag} enters the log")
