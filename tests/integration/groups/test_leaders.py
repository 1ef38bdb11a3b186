"""A group's leadership returns to its preferred leader."""

import contextlib

import pytest
from tests.harness.served_groups import ServedGroups
from tests.harness.timing import FAILOVER
from tests.harness.waiting import wait_until


@pytest.mark.long
def test_preferred_leader_takes_over_after_each_start(tmp_path):
    with contextlib.closing(ServedGroups(tmp_path, (3, 1), config=FAILOVER)) as shop:
        shop.changes[3] = {"preferred_leader": True}
        shop.write(shop.file)
        shop.start_all()
        wait_until(lambda: shop.leader_of(0) == 3)
        shop.kill(3)
        with shop.connect() as store:
            store[shop.name_in(0)] = b"written without it"
            shop.start(3)
            wait_until(lambda: shop.leader_of(0) == 3)
            assert store[shop.name_in(0)] == b"written without it"
