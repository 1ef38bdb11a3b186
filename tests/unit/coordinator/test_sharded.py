"""`ShardedCoordinator` passes each call, with its options, to the group that owns the key."""

from __future__ import annotations

import pytest

from tenure.coordinator import Coordinator, ShardedCoordinator

from .single_process import DurationEngine

KEYS = ("b", "c", "a")  # their slots are 3300, 7365 and 15495, one in each third


@pytest.fixture
def sharded():
    """Three groups that have no lease yet. The applied index of each is its number."""
    engines = [DurationEngine() for _ in KEYS]
    for number, engine in enumerate(engines):
        engine.log += [(1, b"earlier")] * number
    return ShardedCoordinator([Coordinator(engine) for engine in engines])


def test_a_lease_read_for_a_key_checks_the_group_that_owns_the_key(sharded):
    assert [sharded.lease_read_for_key(key) for key in KEYS * 2] == [0, 1, 2] * 2
    assert [group.engine.quorum_reads for group in sharded.groups] == [1, 1, 1]
