"""A replicated class behaves as the plain object does; `tests/soak/classes` draws the classes, calls and faults."""

import random

import pytest
from tests.soak.classes.campaign import Campaign

pytestmark = pytest.mark.uninstrumented


@pytest.mark.parametrize(("offset", "size"), [(0, 1), (1, 3)])
def test_a_drawn_class_equals_the_plain_object(tmp_path, seed, offset, size):
    with Campaign(tmp_path, seed=seed + offset, size=size) as campaign:
        campaign.run()


@pytest.mark.release
@pytest.mark.parametrize("size", [1, 3] * 20)
def test_many_with_fresh_seeds(tmp_path, size):
    print(f"seed {(seed := random.randrange(1 << 32))}")
    with Campaign(tmp_path, seed=seed, size=size) as campaign:
        campaign.run()
