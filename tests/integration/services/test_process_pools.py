"""A pool's worker leaves a schedule to its parent only while the parent runs it."""

import multiprocessing

from tenure._process.pools import announced_to_pools, is_left_to_parent


def test_worker_sees_which_schedules_its_parent_runs():
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        with announced_to_pools("report"):
            assert pool.map(is_left_to_parent, ["report", "other"]) == [True, False]
            assert not is_left_to_parent("report")
        assert not pool.apply(is_left_to_parent, ["report"])
