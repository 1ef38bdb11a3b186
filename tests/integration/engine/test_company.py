"""Under load, requests are batched: many share few log entries, and none waits for ever."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import pytest

from tenure._host.python.completions import CompletionInbox
from tenure._host.python.host_core import PROPOSE
from tenure._redis.codec import encode
from tenure._store.machine import KeyValueMachine
from tenure.config import Config

from .cluster import Cluster

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tenure.engine import NativeEngine

REQUEST = encode((b"SET", b"k", b"x"))
# A leader that is cut off keeps leading for this long, so the requests that it accepted stay pending.
ELECTION_S = 2.0
PATIENCE_S = 1.0


@pytest.fixture
def cut_off(tmp_path) -> Iterator[NativeEngine]:
    """A leader whose followers are gone, so nothing in its log can commit."""
    cluster = Cluster(tmp_path, 3, machine=KeyValueMachine, config=Config(election_timeout_s=ELECTION_S))
    try:
        leader = cluster.leader()
        for engine in cluster.engines.values():
            if engine is not leader:
                engine.close(graceful=False)
        yield leader
    finally:
        cluster.close()


def entries(leader: NativeEngine) -> int:
    return int(leader.status().counters["proposals"])


def test_many_requests_are_few_entries(cut_off):
    """A request that waits for a batch is held in one pass of the loop, and evaluated in a later one with others."""
    inbox, before, passes = CompletionInbox(), entries(cut_off), cut_off.status().counters["passes"]
    for tag in range(1000):
        cut_off._core.post(PROPOSE, REQUEST, 0, inbox, tag)
        next_at = time.monotonic() + 0.00005  # the loop may take it by then
        while time.monotonic() < next_at:
            pass
    time.sleep(0.02)
    passes = cut_off.status().counters["passes"] - passes
    assert entries(cut_off) - before < 0.4 * passes + 10


def test_a_request_with_no_others_to_batch_with_still_enters_the_log(cut_off):
    inbox = CompletionInbox()
    for tag in range(6):  # after the first two, each is alone while earlier ones are pending
        before = entries(cut_off)
        cut_off._core.post(PROPOSE, REQUEST, 0, inbox, tag)
        deadline = time.monotonic() + PATIENCE_S
        while entries(cut_off) == before:
            assert time.monotonic() < deadline, f"request {tag} still waits"
