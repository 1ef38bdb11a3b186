"""The parts of `make peers` that need no other server. The release check runs the full comparison."""

import pytest
from benchmarks.peers import comparisons, syncs


@pytest.mark.parametrize(
    ("counts", "durable_copies", "is_accepted"),
    [
        pytest.param([100, 100, 100], 2, True, id="all members sync"),
        pytest.param([100, 60, 60], 2, True, id="the followers take turns"),
        pytest.param([100, 0, 0], 1, True, id="a primary that does not wait for replicas"),
        pytest.param([300, 0, 0], 2, False, id="only the leader syncs"),
        pytest.param([1, 1, 1], 1, False, id="once a second"),
        pytest.param([0, 0, 0], 2, False, id="never"),
    ],
)
def test_every_write_must_be_synced_on_enough_members(counts, durable_copies, is_accepted):
    assert syncs.are_enough(counts, 100, durable_copies) is is_accepted


def test_order_alternates_and_duplicate_candidates_run_once_per_round():
    clock = iter(range(6))
    assert comparisons.alternate("abca", 2, lambda _: next(clock)) == {"a": [0, 5], "b": [1, 4], "c": [2, 3]}
