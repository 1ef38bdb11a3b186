"""pytest fixtures, registered automatically when tenure is installed. `-p no:tenure` disables them."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tenure.store import Store
    from tenure.testing.cluster import Cluster

__all__ = ["tenure_cluster", "tenure_store"]


@pytest.fixture
def tenure_store(tmp_path: Path) -> Iterator[Store]:
    """An empty store of one member."""
    import tenure

    with tenure.open(tmp_path / "tenure") as store:
        yield store


@pytest.fixture
def tenure_cluster(tmp_path: Path) -> Iterator[Cluster]:
    """An empty store of three members, one of which leads; see `tenure.testing.Cluster`."""
    from tenure.testing.cluster import Cluster

    with Cluster(3, directory=tmp_path / "tenure") as cluster:
        yield cluster
