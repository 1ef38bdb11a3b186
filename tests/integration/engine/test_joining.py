"""A joining host's identity is checked first, to protect hosts that belong to another group."""

import contextlib
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest
from tests.harness.local_cluster import CLUSTER_ID, LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until

from tenure import errors
from tenure.engine import NativeEngine, State

from .dictionary import Dictionary

HOST = 2


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Callable[..., NativeEngine]]:
    """Open a member outside the group. By default it founds its own group."""
    with contextlib.ExitStack() as stack:

        def opened(
            id: int = HOST,
            *,
            cluster: str = CLUSTER_ID,
            members: dict[int, str] | None = None,
            bootstrap: tuple[int, ...] | None = None,
        ) -> NativeEngine:
            return stack.enter_context(
                NativeEngine(
                    Dictionary(),
                    directory=tmp_path / f"beside-{id}",
                    cluster_id=cluster,
                    member_id=id,
                    members=members or free_addresses([id]),
                    bootstrap=bootstrap,
                    config=STABLE,
                )
            )

        yield opened


def address_of(engine: NativeEngine) -> str:
    return f"127.0.0.1:{engine.port}"


@pytest.mark.parametrize("voter", [False, True])
def test_adding_a_host_from_another_group_fails_without_harming_either(
    clusters: Callable[..., LocalCluster], host: Callable[..., NativeEngine], voter: bool
) -> None:
    ours, other = clusters(1).leading_engine(), host()
    other.wait_for_leader()
    other.propose(b"money=100")
    add = ours.add_voter if voter else ours.add_learner
    with pytest.raises(errors.OtherGroup, match="empty directory") as caught:
        add(HOST, address_of(other))
    assert (caught.value.id, caught.value.address) == (HOST, address_of(other))
    assert ours.configuration().voters == (1,)
    assert not ours.configuration().learners
    assert other.propose(b"money=200").value == b"100"
    assert other.state is State.LEADER
    assert ours.propose(b"a=1").index > 0


def test_joining_host_is_checked_at_the_given_address_not_the_configured_one(
    host: Callable[..., NativeEngine],
) -> None:
    ours, other = host(1, members=free_addresses([1, HOST]), bootstrap=(1,)), host()
    for one in (ours, other):
        one.wait_for_leader()
    with pytest.raises(errors.OtherGroup):
        ours.add_learner(HOST, address_of(other))


def test_host_from_another_cluster_is_rejected(
    clusters: Callable[..., LocalCluster], host: Callable[..., NativeEngine]
) -> None:
    ours, other = clusters(1).leading_engine(), host(cluster="other")
    with pytest.raises(errors.InvalidArgument, match="belongs to another cluster"):
        ours.add_learner(HOST, address_of(other))


def test_address_of_a_member_with_a_different_id_is_rejected(
    clusters: Callable[..., LocalCluster], host: Callable[..., NativeEngine]
) -> None:
    ours, other = clusters(1).leading_engine(), host(3, members=free_addresses([3, 4]))  # it waits for member 4
    with pytest.raises(errors.InvalidArgument, match=r"different member id \(expected 2\)"):
        ours.add_learner(HOST, address_of(other))


def test_learner_can_be_added_before_or_after_it_starts(
    clusters: Callable[..., LocalCluster], host: Callable[..., NativeEngine]
) -> None:
    cluster = clusters(1)
    ours = cluster.leading_engine()
    ours.propose(b"a=1")
    members = cluster.addresses | free_addresses([HOST, 3])
    waits = host(members=members)
    wait_until(lambda: [one.code for one in waits.status().notices] == ["outside"])
    for change in (lambda: waits.add_learner(HOST, members[HOST]), lambda: waits.replace(3)):
        with pytest.raises(errors.Refused, match="does not belong to the group itself: ask member 1 instead"):
            change()
    ours.add_learner(HOST, members[HOST])
    ours.add_learner(3, members[3])
    late = host(3, members=members)
    wait_until(lambda: waits.applied_index == late.applied_index == ours.applied_index)
    assert late.state_machine.values == {b"a": b"1"}


def test_adding_an_offline_voter_fails_and_leaves_a_learner(
    clusters: Callable[..., LocalCluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    ours = clusters(1).leading_engine()
    ((_, address),) = free_addresses([HOST]).items()
    change, refusals = ours._group.change, []

    def noting(*arguments):
        try:
            return change(*arguments)
        except errors.LearnerBehind as refusal:
            refusals.append(refusal)
            raise

    def hears_why(timeout_s: float) -> bool:
        """Return False if the call timed out before finding that the learner lags."""
        refusals.clear()
        with pytest.raises(errors.TenureError) as caught:
            ours.add_voter(HOST, address, timeout=timeout_s)
        if refusals:
            assert (type(caught.value), caught.value.id) == (errors.LearnerBehind, HOST)
            assert "retry the call" in str(caught.value)
        return bool(refusals)

    monkeypatch.setattr(ours._group, "change", noting)
    for timeout_s in (2.0, *[0.02] * 50):  # time out at many different points in the call
        wait_until(partial(hears_why, timeout_s))
    assert ours.configuration().learners == (HOST,)
