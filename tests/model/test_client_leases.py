"""In the model of clients' leases, no read is stale, unless a part of the rule is left out."""

import pytest
from tests.model.client_leases import PARTS, WRITES, explore


def test_no_read_is_stale_although_the_client_reads_every_value_from_memory():
    states, run = explore()
    assert run is None, "\n".join(run)
    assert {world.kept for world in states if world.left and world.deposed} == {None, *range(WRITES + 1)}


@pytest.mark.parametrize("part", PARTS)
def test_read_is_stale_without_a_part_of_the_rule(part):
    assert explore(part)[1] is not None
