"""The pool of links, whose entries the collector removes at any moment."""

import gc
import weakref

import pytest
from tests.harness.waiting import collect_garbage

from tenure._remote.pools import Links


class Abandoned:
    """Stands for a link that only the collector can free."""

    def __init__(self):
        self.cycle = self

    def retire(self):
        pass


@pytest.mark.system(keep=2)
@pytest.mark.parametrize("allocations", range(1, 10))
def test_links_may_be_collected_while_the_pool_lists_them(allocations):
    """Python 3.11 collects inside `dict.copy`, if it has no spare dictionary. The copy then has a wrong size."""
    pool, thresholds = Links(), gc.get_threshold()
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
