"""A member that loses its disk comes back, although its settings name no member that still exists."""

from __future__ import annotations

import contextlib
import itertools

import pytest
from tests.harness.ports import free_addresses
from tests.harness.waiting import wait_until

import tenure

from .cluster import FAST


class Group:
    def __init__(self, folder, stack):
        self.folder, self.stack = folder, stack
        self.founders = free_addresses((1, 2, 3))
        self.disks = itertools.count()
        self.stores = {}
        for id in self.founders:
            self.start(id, self.founders)
        self.stores[1].set("kept", b"1", timeout=30)

    def start(self, id, members):
        store = tenure.open(
            self.folder / str(next(self.disks)), cluster="shop", member_id=id, members=members, config=FAST
        )
        self.stores[id] = self.stack.enter_context(store)

    def lose_disk(self, id):
        """Start it with the same settings on an empty directory. Returns its new id once that has a vote."""
        former = self.stores[id].engine.member_id
        self.stores[id].close()
        self.start(id, self.founders)
        engine = self.stores[id].engine

        def votes():
            group = engine.configuration()
            return engine.member_id in group.voters and not group.joint and {id, former}.isdisjoint(group.voters)

        wait_until(votes)
        assert self.stores[id].get("kept", timeout=30) == b"1"
        return engine.member_id

    def change(self, make):
        def is_made():
            for store in self.stores.values():
                with contextlib.suppress(tenure.TenureError):
                    return make(store.engine)
            return None

        wait_until(is_made)


@pytest.fixture
def group(tmp_path):
    with contextlib.ExitStack() as stack:
        yield Group(tmp_path, stack)


@pytest.mark.long
def test_after_all_founders_have_lost_their_disks(group):
    assert [group.lose_disk(id) for id in (1, 2, 3)] == [4, 5, 6]
    wait_until(lambda: not any(one.id < 4 for store in group.stores.values() for one in store.engine.peers()))
    assert group.lose_disk(2) == 7


@pytest.mark.long
def test_after_the_other_founders_have_moved_to_new_machines(group):
    assert group.lose_disk(2) == 4
    for old, (new, address) in zip((1, 3), free_addresses((5, 6)).items(), strict=True):
        group.start(new, {4: group.founders[2], new: address})
        group.change(lambda engine, new=new, address=address: engine.add_voter(new, address, timeout=20))
        group.change(lambda engine, old=old: engine.remove(old, timeout=20))
        group.stores.pop(old).close()
    assert group.lose_disk(2) == 7
