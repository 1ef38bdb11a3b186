"""`place` is an empty store in the shared server. `broken` runs a hazard's test twice: with its rule, and without."""

from __future__ import annotations

import contextlib

import pytest
from tests.harness.postgresql_server import Server, shared_server
from tests.integration.postgresql.places import Place


@pytest.fixture
def stack():
    with contextlib.ExitStack() as made:
        yield made


@pytest.fixture
def place(stack):
    return Place(shared_server(), stack)


@pytest.fixture
def own_place(stack):
    """In a server that the test may stop or change."""
    return Place(stack.enter_context(Server()), stack)


@pytest.fixture(
    params=[pytest.param(False, id="with the rule"), pytest.param(True, id="without", marks=pytest.mark.long)]
)
def broken(request):
    return request.param
