"""A replicated class behaves as the plain object does; `tests/soak/classes` draws the classes, calls and faults."""

import random

import pytest
from tests.soak.classes.campaign import PLAIN, Campaign

pytestmark = pytest.mark.uninstrumented


@pytest.mark.parametrize(("offset", "size"), [(0, 1), (1, 3)])
def test_a_drawn_class_equals_the_plain_object(tmp_path, seed, offset, size):
    with Campaign(tmp_path, seed=seed + offset, size=size) as campaign:
        campaign.run()


def test_a_planted_difference_is_reported(tmp_path, seed):
    with Campaign(tmp_path, seed=seed, size=3) as campaign:
        campaign.start(PLAIN, *campaign.addresses)
        campaign.ask(2, "bias", 1)
        name = f"change_{campaign.program.names[0]}"
        for _ in range(2):
            campaign.ask(1, "call", name, "a", 1, "counts")
        for id in campaign.addresses:
            campaign.ask(id, "state")
        assert campaign.alarms()
        assert all(f"State.{name} at index" in line for line in campaign.alarms())


@pytest.mark.release
@pytest.mark.parametrize("size", [1, 3] * 20)
def test_many_with_fresh_seeds(tmp_path, size):
    print(f"seed {(seed := random.randrange(1 << 32))}")
    with Campaign(tmp_path, seed=seed, size=size) as campaign:
        campaign.run()
