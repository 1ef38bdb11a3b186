"""`ShardedCoordinator` passes each call, with its options, to the group that owns the key."""

import asyncio
import copy
import threading
from datetime import timedelta
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.harness.waiting import HANG_S

from tenure._api.groups import group_of
from tenure._store.reads.hash_slots import group_number
from tenure.coordinator import Coordinator, ShardedCoordinator
from tenure.coordinator.sharded import SLOTS, slot_of
from tenure.engine.protocol import ProposalResult
from tenure.errors import Closed, InvalidArgument, SpansGroups, Timeout

from .single_process import DurationEngine

KEYS = ("b", "c", "a")  # slots 3300, 7365 and 15495: one per group


@pytest.fixture
def sharded():
    """Three groups without leases. Group N has applied index N."""
    engines = [DurationEngine() for _ in KEYS]
    for number, engine in enumerate(engines):
        engine.log += [(1, b"earlier")] * number
    return ShardedCoordinator([Coordinator(engine) for engine in engines])


def test_lease_read_for_key_checks_the_owning_group(sharded):
    assert [sharded.lease_read_for_key(key) for key in KEYS * 2] == [0, 1, 2] * 2
    assert [group.engine.quorum_reads for group in sharded.groups] == [1, 1, 1]


def spy(group, method):
    setattr(group.engine, method, recorder := mock.Mock(wraps=getattr(group.engine, method)))
    return recorder


@pytest.mark.parametrize("number", range(3))
def test_commands_and_reads_reach_the_owning_group_with_their_timeouts(sharded, number):
    read, propose = (spy(sharded.groups[number], method) for method in ("linearizable_read", "propose"))
    sharded.lease_read_for_key(KEYS[number], 1.5)
    assert sharded.dispatch(b"x", key=KEYS[number], timeout=2.5) == ProposalResult(number + 1, 1, b"X")
    read.assert_called_once_with(timeout=1.5)
    propose.assert_called_once_with(b"x", timeout=2.5)


def test_each_group_owns_an_equal_range_of_slots(sharded):
    owners = {0: 0, 5461: 0, 5462: 1, 10922: 1, 10923: 2, 16383: 2}
    keys = {slot_of(key): key for key in (number.to_bytes(2) for number in range(1 << 16))}
    assert {slot: sharded.groups.index(sharded.group_of(keys[slot])) for slot in owners} == owners


def test_single_group_lookup_rejects_cross_group_keys(sharded):
    assert sharded.only_group_of(["c", b"{c}/1"]) is sharded.groups[1]
    for keys in ([], ["c", "{c}/1", "a"]):
        with pytest.raises(SpansGroups):
            sharded.only_group_of(keys)


def test_multi_key_read_uses_a_quorum_only_for_groups_without_a_lease(sharded):
    first, _, last = sharded.groups
    first.lease_read()
    assert sharded.lease_read_for_keys(["a", "b", "{a}/1"]) == {first: 0, last: 2}
    assert [group.engine.quorum_reads for group in sharded.groups] == [1, 0, 1]


def test_multi_key_read_checks_all_leases_before_any_quorum_read(sharded):
    first, _, last = sharded.groups
    first.lease_read()
    last.engine.during_read = first.engine.lose_leadership
    assert sharded.lease_read_for_keys(["a", "b"]) == {first: 0, last: 2}
    assert first.engine.quorum_reads == 1


@pytest.mark.parametrize("call", [("lease_read_for_keys", KEYS), ("lease_read",), ("linearizable_read",)])
def test_read_in_several_groups_shares_one_timeout(sharded, call):
    reads = [spy(group, "linearizable_read") for group in sharded.groups]
    getattr(sharded, call[0])(*call[1:], timedelta(hours=1))
    first, second, third = (read.call_args.kwargs["timeout"] for read in reads)
    assert 3600 > first > second > third > 3600 - HANG_S


def test_awaited_calls_reach_the_owning_group_with_their_timeouts(sharded):
    read, propose = (spy(sharded.groups[1], method) for method in ("linearizable_read", "propose"))
    assert asyncio.run(sharded.aio.lease_read_for_key(KEYS[1], 1.5)) == 1
    assert asyncio.run(sharded.aio.dispatch(b"x", key=KEYS[1], timeout=2.5)) == ProposalResult(2, 1, b"X")
    read.assert_called_once_with(timeout=1.5)
    propose.assert_called_once_with(b"x", timeout=2.5)


def test_awaited_read_uses_a_quorum_only_for_groups_without_a_lease(sharded):
    first, second, last = sharded.groups
    second.lease_read()
    assert asyncio.run(sharded.aio.lease_read_for_keys(["a", "c"])) == {last: 2, second: 1}
    assert [group.engine.quorum_reads for group in sharded.groups] == [0, 1, 1]
    assert asyncio.run(sharded.aio.lease_read()) == first.engine.applied_index
    assert [group.engine.quorum_reads for group in sharded.groups] == [1, 1, 1]


@pytest.mark.parametrize("is_awaited", [False, True])
@pytest.mark.parametrize("leased", [(), (0,), (1,), (1, 2), (0, 1, 2)])
def test_lease_read_confirms_each_group_once_and_returns_the_first_index(sharded, leased, is_awaited):
    sharded = ShardedCoordinator(sharded.groups[::-1])
    for number in leased:
        sharded.groups[number].lease_read()
    assert (asyncio.run(sharded.aio.lease_read()) if is_awaited else sharded.lease_read()) == 2
    assert [group.engine.quorum_reads for group in sharded.groups] == [1, 1, 1]


def test_lease_read_rejects_an_invalid_timeout_even_with_all_leases(sharded):
    sharded.lease_read()
    with pytest.raises(InvalidArgument, match="timeout"):
        sharded.lease_read("soon")
    with pytest.raises(InvalidArgument, match="timeout"):
        asyncio.run(sharded.aio.lease_read("soon"))


@pytest.mark.parametrize("call", [("lease_read_for_keys", KEYS), ("lease_read",), ("linearizable_read",)])
def test_awaited_read_asks_the_quorums_concurrently(sharded, call):
    all_asked = threading.Barrier(len(KEYS), timeout=HANG_S)
    for group in sharded.groups:
        group.engine.during_read = all_asked.wait
    asyncio.run(getattr(sharded.aio, call[0])(*call[1:]))
    assert [group.engine.quorum_reads for group in sharded.groups] == [1, 1, 1]


def test_failure_in_one_group_ends_an_awaited_read_and_leaves_no_task(sharded):
    may_answer = threading.Event()
    sharded.groups[0].engine.during_read = lambda: may_answer.wait(HANG_S)
    sharded.groups[2].engine.quorum_reachable = False

    async def main():
        with pytest.raises(Timeout, match="no quorum"):
            await sharded.aio.lease_read()
        assert asyncio.all_tasks() == {asyncio.current_task()}
        may_answer.set()

    asyncio.run(main())


CLOSES = {
    "blocking": lambda sharded, **options: sharded.close(**options),
    "awaited": lambda sharded, **options: asyncio.run(sharded.aio.close(**options)),
}


@pytest.fixture(params=CLOSES)
def close(request):
    return CLOSES[request.param]


def test_close_passes_its_options_to_every_group(sharded, close):
    closes = [spy(group, "close") for group in sharded.groups]
    close(sharded, graceful=False, timeout=2.5)
    assert [close.mock_calls for close in closes] == [[mock.call(graceful=False, timeout=2.5)]] * 3


def test_close_with_an_invalid_timeout_closes_nothing(sharded, close):
    with pytest.raises(InvalidArgument, match="timeout"):
        close(sharded, timeout="soon")
    assert sharded.lease_read() == 0


def test_close_reaches_every_group_and_raises_the_first_error(sharded, close):
    for group, error in zip(sharded.groups, (OSError("first"), OSError("second")), strict=False):
        spy(group, "close").side_effect = error
    with pytest.raises(OSError, match=r"first\nclosing another group failed too: OSError\('second'\)"):
        close(sharded)
    assert sharded.groups[2].engine.closed_with == [True]


def test_ctrl_c_during_a_close_forces_the_remaining_groups_to_stop(sharded):
    for group, error in zip(sharded.groups, (OSError(), KeyboardInterrupt()), strict=False):
        spy(group, "close").side_effect = error
    with pytest.raises(KeyboardInterrupt):
        sharded.close()
    assert sharded.groups[2].engine.closed_with == [False]


def test_cancelled_close_refuses_reads_at_once_and_still_closes_every_group(sharded):
    may_close = threading.Event()
    spy(sharded.groups[0], "close").side_effect = lambda **_: may_close.wait(HANG_S) and mock.DEFAULT
    sharded.lease_read()

    async def main():
        closing = asyncio.create_task(sharded.aio.close())
        asyncio.get_running_loop().call_soon(closing.cancel)  # after the task's first step
        with pytest.raises(asyncio.CancelledError):
            await closing
        with pytest.raises(Closed):
            await sharded.aio.lease_read_for_key(KEYS[2])
        may_close.set()

    asyncio.run(main())
    assert [group.engine.closed_with for group in sharded.groups] == [[True]] * 3


def test_a_with_block_closes_every_group_gracefully(sharded):
    with sharded as entered:
        assert entered is sharded
    assert [group.engine.closed_with for group in sharded.groups] == [[True]] * 3


def test_an_async_with_block_closes_every_group_gracefully(sharded):
    async def main():
        async with sharded as entered:
            assert entered is sharded
        assert [group.engine.closed_with for group in sharded.groups] == [[True]] * 3

    asyncio.run(main())


def test_empty_oversized_or_duplicate_group_list_is_rejected(sharded):
    groups = [copy.copy(sharded.groups[0]) for _ in range(SLOTS + 1)]
    assert ShardedCoordinator(groups[:SLOTS]).group_of("a") is groups[15495]
    for invalid in ([], groups, groups[:2] * 2):
        with pytest.raises(InvalidArgument, match="groups"):
            ShardedCoordinator(invalid)


@given(st.binary() | st.text() | st.text("{}aé", max_size=40), st.just(SLOTS) | st.integers(1, SLOTS))
def test_compiled_and_python_slot_hashes_agree(key, groups):
    assert group_number(key, groups) == slot_of(key) * groups // SLOTS


@pytest.mark.parametrize(
    ("key", "name"),
    [
        ("tenure:limit:60000:login/ann", "login/ann"),
        ("tenure:limit:60000/29:a:b\n", "a:b\n"),
        ("tenure:limit:60000:", ""),
        ("tenure:schedule-request:nightly", "tenure:schedule:nightly"),
        ("tenure:schedule:nightly", "tenure:schedule:nightly"),
        ("tenure:limit:login", "tenure:limit:login"),
        ("my:tenure:limit:1:x", "my:tenure:limit:1:x"),
    ],
)
def test_keys_of_limits_and_schedules_belong_to_the_group_of_their_name(key, name):
    assert group_of(key, SLOTS) == slot_of(name)
    assert group_number(key, SLOTS) in {None, slot_of(name)}


def test_other_key_types_are_converted_or_rejected(sharded):
    assert sharded.group_of(bytearray(b"c")) is sharded.groups[1]
    for key in (1, None, "\ud800"):
        with pytest.raises(InvalidArgument, match="key"):
            sharded.lease_read_for_key(key)
