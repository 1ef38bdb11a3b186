"""`FencedRead` uses the lease if it is valid, and otherwise calls a fallback."""

import pytest

from tenure._core import clock
from tenure._core.applied_index import AppliedIndex
from tenure._core.fence import Fence, FencedRead
from tenure._core.lease import Lease


@pytest.fixture
def parts():
    lease, applied = Lease(), AppliedIndex()
    applied.publish(7)
    asked = []

    def slower(*, timeout):
        asked.append(timeout)
        return 99

    return lease, FencedRead(Fence(lease, applied), slower).lease_read, asked


def test_valid_lease_skips_the_fallback(parts):
    lease, lease_read, asked = parts
    assert lease.extend(clock.now_ns() + 10**10, lease.generation)
    assert lease_read() == 7
    assert lease_read(timeout=3.0) == 7
    assert asked == []


def test_fallback_is_called_with_the_timeout_if_there_is_no_lease(parts):
    _, lease_read, asked = parts
    assert [lease_read(), lease_read(timeout=2.5)] == [99, 99]
    assert asked == [None, 2.5]


def test_invalidated_lease_uses_the_fallback(parts):
    lease, lease_read, asked = parts
    lease.extend(clock.now_ns() + 10**10, lease.generation)
    lease.invalidate()
    assert lease_read() == 99
    assert asked == [None]


def test_fallback_exception_propagates(parts):
    lease, _, _ = parts

    def slower(*, timeout):
        raise TimeoutError(timeout)

    with pytest.raises(TimeoutError):
        FencedRead(Fence(lease, AppliedIndex()), slower).lease_read(timeout=1)


def test_timeout_can_be_passed_positionally(parts):
    _, lease_read, asked = parts
    assert (lease_read(1.0), asked) == (99, [1.0])
