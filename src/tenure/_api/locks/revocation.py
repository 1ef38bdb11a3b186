"""Revokes a lock or a semaphore's permit: the Raft group then refuses renewals by the holder with a given token.

The token is the holder's fencing token. `_store/locks.pyx` has the store's rules.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from tenure._api import spans
from tenure._api.codec import locks
from tenure._api.locks.claims import DISMISSED, refuses_notes
from tenure.config import refuse
from tenure.errors import InvalidArgument, Refused, TenureError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tenure._api.backend import Backend

__all__ = ["MAX_TOKEN", "check_token", "revoke", "revoke_async"]

MAX_TOKEN = (1 << 63) - 1
TOO_EARLY = (
    "the store's level still admits releases that know no revocations: upgrade all members and wait for "
    "`upgrade_trial_s`. In PostgreSQL, upgrade all instances and run `tenure postgresql upgrade`"
)


def check_token(token: object) -> None:
    """Raise `InvalidArgument` unless `token` is an integer in the range of fencing tokens."""
    if isinstance(token, bool) or not isinstance(token, int) or not 0 <= token <= MAX_TOKEN:
        raise refuse("token", f"expected a holder's token, not {token!r}")


def revoke(backend: Backend, name: bytes, token: int, timeout_s: float | None) -> bool:
    """Have the group refuse further renewals by the holder with `token`. Returns whether that holder has the lock."""
    request = request_for(name, token)
    with explaining_refusals():
        answer = spans.send(backend, request, timeout_s)
    return is_revoked(answer)


async def revoke_async(backend: Backend, name: bytes, token: int, timeout_s: float | None) -> bool:
    """The asyncio form of `revoke`."""
    request = request_for(name, token)
    with explaining_refusals():
        answer = await spans.send_async(backend, request, timeout_s)
    return is_revoked(answer)


def request_for(name: bytes, token: int) -> bytes:
    check_token(token)
    return locks.encode(locks.REVOKE, name, token)


@contextmanager
def explaining_refusals() -> Iterator[None]:
    """Turn an older leader's error into a `Refused` that advises an upgrade.

    A leader of an earlier release regards a revocation as a malformed request.
    """
    try:
        yield
    except TenureError as error:
        if refuses_notes(error):
            cause = "the leader does not know the request" if isinstance(error, InvalidArgument) else error
            raise Refused(f"{cause}. Probably {TOO_EARLY}") from error
        raise


def is_revoked(answer: bytes) -> bool:
    if answer == DISMISSED:
        raise Refused(f"nothing was revoked, since {TOO_EARLY}")
    return locks.decode(answer) != 0
