"""A service's readiness check: one linearizable read of each Raft group.

With a valid read lease, the check needs no network call.
"""

from tenure._api import reads
from tenure._api.commands import deadline_after, seconds_until
from tenure._process.fork_gate import get_logger
from tenure.errors import TenureError
lazy from tenure._api.groups import Groups
lazy from tenure.config import Duration

logger = get_logger("tenure.coordinator")


def is_ready(groups: Groups, timeout: Duration) -> bool:
    """Return whether every group answers a linearizable read within `timeout`. A failure is logged, not raised."""
    deadline = deadline_after(timeout)
    try:
        for backend in groups.backends:
            reads.read(backend, reads.READ_TTL_MS, [b""], seconds_until(deadline))
    except TenureError as error:
        logger.warning("the store is not ready: %s", error)
        return False
    return True


async def is_ready_async(groups: Groups, timeout: Duration) -> bool:  # noqa: ASYNC109
    """The asyncio version of `is_ready`."""
    deadline = deadline_after(timeout)
    try:
        for backend in groups.backends:
            await reads.read_async(backend, reads.READ_TTL_MS, [b""], seconds_until(deadline))
    except TenureError as error:
        logger.warning("the store is not ready: %s", error)
        return False
    return True
