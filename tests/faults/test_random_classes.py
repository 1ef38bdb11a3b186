"""Compares replicated classes with plain objects. `tests/soak/classes` generates the classes, calls and faults."""

import random

import pytest
from tests.soak.classes.campaign import PLAIN, Campaign

pytestmark = pytest.mark.uninstrumented


@pytest.mark.long(keep=1)
@pytest.mark.parametrize(("offset", "size"), [(0, 1), (1, 3)])
def test_random_replicated_class_matches_plain_object(tmp_path, seed, offset, size):
    with Campaign(tmp_path, seed=seed + offset, size=size) as campaign:
        campaign.run()


@pytest.mark.long
def test_injected_divergence_is_reported(tmp_path, seed):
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
def test_random_classes_match_plain_objects_with_fresh_seeds(tmp_path, size):
    print(f"seed {(seed := random.randrange(1 << 32))}")
    with Campaign(tmp_path, seed=seed, size=size) as campaign:
        campaign.run()
