import contextlib

import pytest
from tests.harness.waiting import wait_until
from tests.integration.sharing.workers import Worker, keepers

import tenure


@pytest.fixture
def directory(tmp_path):
    """A data directory whose path is too long for a Unix socket address."""
    yield tmp_path / ("deep" * 30) / "data"
    wait_until(lambda: not keepers(tmp_path), "the keepers end")


@pytest.fixture
def worker(directory):
    """Starts a worker; all are killed after the test."""
    with contextlib.ExitStack() as stack:

        def start(launcher=()):
            one = stack.enter_context(Worker(directory, launcher))
            stack.callback(one.kill)
            return one

        yield start


@pytest.fixture
def holder(worker):
    """A process that runs the shared member."""
    one = worker()
    assert one.do("store = tenure.open(directory, shared=True, config=tenure.Config(call_timeout_s=HANG_S))") is None
    return one


@pytest.fixture
def store(holder, directory):
    """The test's own store, attached to `holder`."""
    with tenure.open(directory, shared=True) as attached:
        yield attached
