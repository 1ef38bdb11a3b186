"""`AsyncShardedCoordinator`: the asyncio version of `ShardedCoordinator`."""

import asyncio
from functools import partial
from typing import Any, Protocol
lazy from collections.abc import Coroutine, Iterable

from tenure._process.shielding import shielded_in_thread
from tenure.config import timeout_seconds
lazy from tenure._api.commands import Key
lazy from tenure.config import Duration
lazy from tenure.coordinator._read_counts import ReadCounts
lazy from tenure.coordinator.coordinator import Coordinator
lazy from tenure.engine.protocol import ProposalResult

__all__ = ["AsyncShardedCoordinator"]


class BlockingShardedCoordinator(Protocol):
    """The parts of `ShardedCoordinator` that this module uses. See that class for their documentation."""

    groups: tuple[Coordinator, ...]

    def group_of(self, key: Key) -> Coordinator: ...
    def read_counts(self) -> ReadCounts: ...
    def close(self, *, graceful: bool = True, timeout: Duration | None = None) -> None: ...


class AsyncShardedCoordinator:
    """The asyncio version of `ShardedCoordinator`, available as `coordinator.aio`.

    No call blocks the event loop. If a group's engine has no `aio`, its calls run in the loop's default executor. Each
    call takes the same arguments and raises the same errors as its blocking counterpart.
    """

    def __init__(self, coordinator: BlockingShardedCoordinator) -> None:
        self._coordinator = coordinator

    async def dispatch(
        self,
        command: bytes,
        *,
        key: Key,
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> ProposalResult:
        """Replicate a command in the group that owns `key`, and return its result once this member has applied it.

        If the task is cancelled, the command may still take effect. See `ShardedCoordinator.dispatch`.
        """
        return await self._coordinator.group_of(key).aio.dispatch(command, timeout=timeout)

    async def lease_read(self, timeout: Duration | None = None) -> int:  # noqa: ASYNC109
        """Prepare a linearizable read in every group, and return the first group's applied index.

        While all groups have a lease or a read grant, the call does not suspend. The groups that have neither contact
        their quorums concurrently. See `ShardedCoordinator.lease_read`.
        """
        # Not `lease_read_in`: building its dictionaries takes longer than checking the leases.
        timeout_s = None if timeout is None else timeout_seconds(timeout)
        unchecked = iter(self._coordinator.groups)
        group = next(unchecked)
        first_index = group.try_local_read()
        if first_index is not None:
            for group in unchecked:
                if group.try_local_read() is None:
                    break
            else:
                return first_index
        without_lease = [group, *(other for other in unchecked if other.try_local_read() is None)]
        confirmed = await confirm_by_quorum(without_lease, timeout_s)
        return confirmed[0] if first_index is None else first_index

    async def linearizable_read(self, timeout: Duration | None = None) -> int:  # noqa: ASYNC109
        """Confirm with every group's quorum that this member is up to date. Returns the first group's applied index.

        The quorums are contacted concurrently. See `ShardedCoordinator.linearizable_read`.
        """
        return (await confirm_by_quorum(self._coordinator.groups, timeout_seconds(timeout)))[0]

    async def lease_read_for_key(self, key: Key, timeout: Duration | None = None) -> int:  # noqa: ASYNC109
        """Prepare a linearizable read in the group that owns `key`, and return that group's applied index.

        See `ShardedCoordinator.lease_read_for_key`.
        """
        return await self._coordinator.group_of(key).aio.lease_read(timeout)

    async def lease_read_for_keys(
        self,
        keys: Iterable[Key],
        timeout: Duration | None = None,  # noqa: ASYNC109
    ) -> dict[Coordinator, int]:
        """Prepare a linearizable read in each group that owns any of `keys`.

        The groups that have neither a lease nor a read grant contact their quorums concurrently.
        See `ShardedCoordinator.lease_read_for_keys`.
        """
        return await lease_read_in(dict.fromkeys(map(self._coordinator.group_of, keys)), timeout)

    def read_counts(self) -> ReadCounts:
        """Return the sum of the groups' lease hits and misses. This is not a coroutine, since it never waits."""
        return self._coordinator.read_counts()

    async def close(self, *, graceful: bool = True, timeout: Duration | None = None) -> None:  # noqa: ASYNC109
        """Close the coordinator of every group. Safe to call more than once.

        If the task is cancelled, the close continues in the background. See `ShardedCoordinator.close`.
        """
        close = partial(self._coordinator.close, graceful=graceful, timeout=timeout_seconds(timeout))
        for group in self._coordinator.groups:
            group._close_reads()  # refuse new calls now, even if no thread is free yet
        await shielded_in_thread(close)


async def lease_read_in(groups: Iterable[Coordinator], timeout: Duration | None) -> dict[Coordinator, int]:  # noqa: ASYNC109
    """Prepare a linearizable read in each of `groups`, and return their applied indexes."""
    timeout_s = timeout_seconds(timeout)
    indexes: dict[Coordinator, Any] = {group: group.try_local_read() for group in groups}
    if without_lease := [group for group, index in indexes.items() if index is None]:
        indexes.update(zip(without_lease, await confirm_by_quorum(without_lease, timeout_s), strict=True))
    return indexes


async def confirm_by_quorum(groups: Iterable[Coordinator], timeout_s: float | None) -> list[int]:
    """Contact the quorums of `groups` concurrently, and return their applied indexes."""
    return await gather_reads([group.aio.linearizable_read(timeout_s) for group in groups])


async def gather_reads(reads: list[Coroutine[Any, Any, int]]) -> list[int]:
    """Run `reads` concurrently. The first error cancels the other reads, so that no task outlives the call."""
    if len(reads) == 1:
        return [await reads[0]]
    tasks = [asyncio.create_task(read) for read in reads]
    try:
        return await asyncio.gather(*tasks)
    except Exception:  # if the caller is cancelled, `gather` cancels the tasks itself
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        raise
