"""Reads what the leader publishes after a restore or a recovery: see `_store/restores.pyx`.

The restored store may have forgotten a lock, or its renewals. It grants no lock for 12 s, so that holders can find out
first. A lock with a short TTL finds out by its next renewal. For all others, `Renewals` reads the notice every
`CHECK_INTERVAL_S`, and renews those that are older than the notice. Idle locks therefore cost no writes.
"""

from tenure._api.holders import held_from, holders_command
from tenure.errors import Timeout
lazy from tenure._api.backend import Backend
lazy from tenure.errors import TenureError

CHECK_INTERVAL_S = 3.0
NOTICE_NAME = b"\0restored"
PAUSED_ANSWER = b"\x80\x80\x80\0"
FAILOVER_PAUSE_ERROR = (
    "no locks are granted for failover_pause_s after the PostgreSQL primary changes: use a longer timeout"
)


class GrantsPaused(Timeout):
    """The wait for a lock ended during the pause after a restore. This is no outage, and nobody holds the lock."""


def grants_paused(subject: object) -> GrantsPaused:
    """Return the error for a caller that did not get `subject` because of the pause."""
    return GrantsPaused(
        f"{subject} was not acquired, because no locks are granted for 12 s after a restore or a recovery, so that "
        "earlier holders can stop: try again later, or pass a longer `timeout`"
    )


def is_failover_pause(error: TenureError) -> bool:
    """Whether a wait ended during PostgreSQL's own pause. Only the message tells, if another process made the error."""
    return FAILOVER_PAUSE_ERROR in str(error)


async def read_last_restore(backend: Backend, timeout_s: float) -> int:
    """Return a token above those of all locks granted before the last restore or recovery; 0 if there was none."""
    reply = await backend.query_async(holders_command(NOTICE_NAME, NOTICE_NAME + b"\0"), timeout_s)
    return held_from(reply[0]).token if reply else 0
