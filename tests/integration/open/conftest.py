"""Fixtures for all tests of this folder."""

from tests.harness.product_timeouts import long_grace_for_locks  # noqa: F401 - a fixture
