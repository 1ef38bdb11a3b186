"""Fixtures for all tests of this folder."""

import pytest
from tests.harness.waiting import HANG_S

from tenure._api.locks import claims


@pytest.fixture(autouse=True)
def _long_grace_for_locks(monkeypatch):
    """A lock with `timeout=0` gives the group one second to answer, and a stalled disk may take longer."""
    monkeypatch.setattr(claims, "GRACE_S", HANG_S)
