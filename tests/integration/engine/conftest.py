"""Per-test cluster fixtures."""

import pytest
from tests.harness.local_cluster import LocalCluster

from .dictionary import Dictionary


@pytest.fixture
def clusters(tmp_path):
    """A `LocalCluster` factory that defaults to `Dictionary` machines and cleans up afterwards."""
    made = []

    def make(size, *, machine=Dictionary, **how):
        made.append(LocalCluster(size, machine=machine, directory=tmp_path / f"cluster{len(made)}", **how))
        return made[-1]

    yield make
    for cluster in made:
        for machine in cluster.machines.values():
            if hasattr(machine, "gate"):
                machine.gate.set()
        cluster.close()


@pytest.fixture
def one(clusters):
    """A single-member cluster."""
    return clusters(1)


@pytest.fixture
def three(clusters):
    """A three-member cluster with a leader."""
    return clusters(3)
