"""Simulated servers for the tests of an import."""

import pytest


@pytest.fixture
def world(monkeypatch):
    from .simulated_servers import World  # which needs redis-py, unlike some tests in this folder

    return World(monkeypatch)


@pytest.fixture
def source(world):
    return world.source


@pytest.fixture
def target(world):
    return world.target
