"""Real members with admin endpoints."""

from __future__ import annotations

import contextlib

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.product_timeouts import long_grace_for_locks  # noqa: F401 - a fixture

import tenure.admin

from .endpoints import TOKEN


@pytest.fixture
def cluster():
    with LocalCluster(redis=True) as running:
        yield running


@pytest.fixture
def endpoints(cluster):
    """Admin endpoints by member id. Each has the others' addresses and requires TOKEN."""
    admins = free_addresses(cluster.stores)
    with contextlib.ExitStack() as stack:
        yield {
            id: stack.enter_context(tenure.admin.serve(store, admins[id], token=TOKEN, admins=admins))
            for id, store in cluster.stores.items()
        }


@pytest.fixture(scope="module")
def store():
    with LocalCluster(1, redis=True) as running:
        yield running.leader


@pytest.fixture(scope="module")
def without_token(store):
    with tenure.admin.serve(store) as endpoint:
        yield endpoint


@pytest.fixture(scope="module")
def with_token(store):
    with tenure.admin.serve(store, token=TOKEN) as endpoint:
        yield endpoint
