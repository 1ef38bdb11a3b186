"""`Fence` returns the applied index if the lease is valid, and None otherwise."""

import pytest
from tests.harness.waiting import collect_garbage

from tenure._core import clock
from tenure._core.applied_index import AppliedIndex
from tenure._core.fence import Fence
from tenure._core.lease import Lease


@pytest.fixture
def held() -> tuple[Lease, AppliedIndex, Fence]:
    lease, applied = Lease(), AppliedIndex()
    lease.extend(clock.now_ns() + 10**12, 1)
    applied.publish(41)
    return lease, applied, Fence(lease, applied)


def test_valid_lease_returns_the_applied_index(held: tuple[Lease, AppliedIndex, Fence]) -> None:
    _, applied, checked = held
    assert checked.try_lease_read() == 41
    applied.publish(1 << 40)
    assert checked.try_lease_read() == 1 << 40


def test_applied_index_zero_is_returned_rather_than_none() -> None:
    lease = Lease()
    lease.extend(clock.now_ns() + 10**12, 1)
    assert Fence(lease, AppliedIndex()).try_lease_read() == 0


def test_missing_or_revoked_lease_returns_none(held: tuple[Lease, AppliedIndex, Fence]) -> None:
    lease, applied, checked = held
    assert Fence(Lease(), applied).try_lease_read() is None
    lease.invalidate()
    assert checked.try_lease_read() is None
    lease.extend(clock.now_ns() + 10**12, lease.generation)
    assert checked.try_lease_read() == 41
    lease.close()
    assert checked.try_lease_read() is None


def test_expired_lease_returns_none() -> None:
    lease, applied = Lease(), AppliedIndex()
    checked = Fence(lease, applied)
    end_ns = clock.now_ns() + 30_000_000
    lease.extend(end_ns, 1)
    answers = []
    while clock.now_ns() < end_ns:
        answers.append(checked.try_lease_read())
    assert answers[0] == 0
    assert checked.try_lease_read() is None


def test_h08_unreadable_clock_returns_none(held: tuple[Lease, AppliedIndex, Fence]) -> None:
    _, _, checked = held
    try:
        clock._set_source(9999)
        assert checked.try_lease_read() is None
    finally:
        clock._set_source(clock.CLOCK_ID)
    assert checked.try_lease_read() == 41


def test_fence_keeps_its_lease_and_applied_index_alive() -> None:
    lease, applied = Lease(), AppliedIndex()
    lease.extend(clock.now_ns() + 10**12, 1)
    applied.publish(5)
    checked = Fence(lease, applied)
    del lease, applied
    collect_garbage()
    noise = [(Lease(), AppliedIndex()) for _ in range(100)]
    assert checked.try_lease_read() == 5
    assert len(noise) == 100


@pytest.mark.parametrize("arguments", [(None, None), (1, 2), (), (Lease(),), (AppliedIndex(), Lease())])
def test_fence_rejects_wrong_argument_types(arguments: tuple[object, ...]) -> None:
    with pytest.raises(TypeError):
        Fence(*arguments)  # type: ignore[arg-type]
