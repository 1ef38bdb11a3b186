"""The link pool must tolerate garbage collection of its entries at any time."""

import gc
import weakref

import pytest
from tests.harness.waiting import collect_garbage

from tenure._remote.pools import LinkPool


class Abandoned:
    """A fake link in a reference cycle, so only the GC can free it."""

    def __init__(self):
        self.cycle = self

    def retire(self):
        pass


@pytest.mark.system(keep=2)
@pytest.mark.parametrize("allocations", range(1, 10))
def test_links_can_be_garbage_collected_during_iteration(allocations):
    """Python 3.11 can run the GC inside `dict.copy` if the dict free list is empty, corrupting the copy's size."""
    pool, thresholds = LinkPool(), gc.get_threshold()
    gc.collect(0)
    gc.disable()
    try:
        for slot in range(5):
            pool._links[slot] = weakref.ref(Abandoned(), lambda _, slot=slot: pool._links.pop(slot))
        spare = [{} for _ in range(200)]
        gc.set_threshold(gc.get_count()[0] + allocations)
        gc.enable()
        pool.retire()
    finally:
        gc.set_threshold(*thresholds)
        gc.enable()
    del spare
    collect_garbage()
    assert pool._links == {}
