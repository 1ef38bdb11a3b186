"""Per-test member and process fixtures."""

import os

import pytest
from tests.harness.waiting import collect_garbage

from .actors import Actor, Member


@pytest.fixture(autouse=True)
def _collect():
    """Free old 64 GiB mappings, because ThreadSanitizer limits the address space."""
    if "TENURE_SANITIZED" in os.environ:
        collect_garbage()


@pytest.fixture
def start():
    started = []

    def start(*arguments, **how):
        started.append(Actor(*arguments, **how))
        return started[-1]

    yield start
    for process in started:
        process.kill()


@pytest.fixture
def member(tmp_path):
    """A single-member group in this process."""
    member = Member(tmp_path / "data")
    member.write_round(0)
    yield member
    member.close()


@pytest.fixture
def holder(start, tmp_path):
    """A single-member group in another process."""
    holder = start(Member, tmp_path / "data")
    holder.write_round(0)
    return holder


@pytest.fixture
def memory_mib(member):
    """A function that returns the store's memory use in MiB."""
    store_fd, slots_fd = member.admit()
    os.close(slots_fd)
    yield lambda: os.fstat(store_fd).st_blocks / 2048
    os.close(store_fd)
