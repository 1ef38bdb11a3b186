"""Clusters that end with their test."""

import pytest
from tests.harness.local_cluster import LocalCluster

from .dictionary import Dictionary


@pytest.fixture
def clusters(tmp_path):
    """Makes a `LocalCluster`, by default of `Dictionary` machines; each is closed at the end."""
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
    """A cluster of one member that leads."""
    return clusters(1)


@pytest.fixture
def three(clusters):
    """A cluster of three members, one of which leads."""
    return clusters(3)
