"""Fixtures for the length, seed and network of the fault tests.

TENURE_FAULTS_LONG=1 adds rounds, and TENURE_FAULTS_SEED=N sets the seed (see docs/internals/running-tests.md).
"""

import os
from pathlib import Path
lazy from collections.abc import Iterator

import pytest
from tests.faults.clients import Book
from tests.harness import netns

LONG = os.environ.get("TENURE_FAULTS_LONG") == "1"
LONG_TIMEOUT_S = 1800


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    here = Path(__file__).parent
    for item in items:
        if LONG and Path(item.path).parent == here:
            item.add_marker(pytest.mark.timeout(LONG_TIMEOUT_S), append=False)


@pytest.fixture(params=["netns", "proxy"])
def network(request: pytest.FixtureRequest) -> str:
    """The kind of network for a test that cuts links."""
    if request.param == "netns" and not netns.available():
        pytest.skip("network namespaces need root and `ip`")
    return request.param


@pytest.fixture
def long() -> bool:
    return LONG


@pytest.fixture
def seed() -> int:
    """The clients' random seed, shown if the test fails."""
    number = int(os.environ.get("TENURE_FAULTS_SEED", "1"))
    print(f"TENURE_FAULTS_SEED={number}")
    return number


@pytest.fixture
def book(tmp_path: Path) -> Iterator[Book]:
    history = Book(tmp_path / "history.jsonl")
    yield history
    history.close()
