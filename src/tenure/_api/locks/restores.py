"""Reads what the leader publishes after a restore or a recovery: see `_store/restores.pyx`.

The restored store may have forgotten a lock, or its renewals. It grants no lock for 12 s, so that holders can find out
first. A lock with a short TTL finds out by its next renewal. For all others, `Renewals` reads the notice every
`CHECK_INTERVAL_S`, and renews those that are older than the notice. Idle locks therefore cost no writes.
"""

from typing import NamedTuple

from tenure._api.holders import held_from, holders_command
from tenure.errors import Timeout
lazy from tenure._api.backend import Backend

CHECK_INTERVAL_S = 3.0
NOTICE_NAME, PAUSE_NAME = b"\0restored", b"\0restored:pause"
PAUSED_ANSWER = b"\x80\x80\x80\0"


class GrantsPaused(Timeout):
    """The wait for a lock ended during the pause after a restore. This is no outage, and nobody holds the lock."""


class LastRestore(NamedTuple):
    """A group's last restore or recovery.

    Attributes:
        token: higher than the tokens of all locks that were granted before it; 0 if there was none.
        is_pausing: whether the group still grants no locks.
    """

    token: int
    is_pausing: bool


def grants_paused(subject: object) -> GrantsPaused:
    """Return the error for a caller that did not get `subject` because of the pause."""
    return GrantsPaused(
        f"{subject} was not acquired, because no locks are granted for 12 s after a restore or a recovery, so that "
        "earlier holders can stop: try again later, or pass a longer `timeout`"
    )


async def read_last_restore(backend: Backend, timeout_s: float) -> LastRestore:
    """Ask the group, with one read."""
    reply = await backend.query_async(holders_command(NOTICE_NAME, PAUSE_NAME + b"\0"), timeout_s)
    tokens = {held.name: held.token for held in map(held_from, reply)}
    return LastRestore(tokens.get(NOTICE_NAME, 0), PAUSE_NAME in tokens)
