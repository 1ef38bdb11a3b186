"""Simulated time, for the tests of decisions."""

import contextlib

import pytest
from tests.harness.simulated_time import Clock, SimulatedBackground, replace_imports

from tenure._process import background as background_thread


@pytest.fixture
def clock(monkeypatch):
    return Clock(monkeypatch)


@pytest.fixture
def background(clock, monkeypatch):
    with contextlib.closing(SimulatedBackground(clock)) as loop:
        replace_imports(monkeypatch, background_thread, background=lambda: loop)
        yield loop
