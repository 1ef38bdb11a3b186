"""Finds *stray* records: those of schedules that are stored outside the group that owns their key.

Earlier releases created a record in the group that the program chose with `of`. It cannot be moved, because the
processes that run the schedule keep using that group.
"""

from tenure._api import commands
from tenure._api.commands import as_int, outcome, seconds_until
from tenure._api.groups import SCHEDULE_PREFIX, SCHEDULE_REQUEST_PREFIX
lazy from tenure._api.backend import Backend
lazy from tenure._api.deletions import Deletions
lazy from tenure._api.groups import Groups
lazy from tenure._api.waits import Waits


def may_be_stray(groups: Groups, key: bytes) -> bool:
    """Whether a group other than its owner may have `key`."""
    return len(groups.backends) > 1 and key.startswith((SCHEDULE_PREFIX, SCHEDULE_REQUEST_PREFIX))


async def group_with(waits: Waits, groups: Groups, key: bytes, deadline: float | None) -> Backend:
    """Return the group that has `key`, or else its owner. The others are asked only if the owner does not have it."""
    owner = groups.owner_of(key)
    if may_be_stray(groups, key):
        for backend in dict.fromkeys([owner, *groups.backends]):
            if await waits.query(backend, [b"EXISTS", key], seconds_until(deadline)):
                return backend
    return owner


async def delete_strays(
    waits: Waits, groups: Groups, keys: list[bytes], deadline: float | None, deletions: Deletions
) -> None:
    """Delete those of `keys` that are stray records, and count them in `deletions`."""
    for key in [key for key in keys if may_be_stray(groups, key)]:
        if (backend := await group_with(waits, groups, key, deadline)) is not groups.owner_of(key):
            answer = await waits.send(backend, commands.delete([key]), seconds_until(deadline))
            deletions.count += as_int(outcome(answer))
