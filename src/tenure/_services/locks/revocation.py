"""Revokes a lock or semaphore permit, so that the holder with a given fencing token can no longer renew it.

A forced revocation frees the lock immediately. See `_store/locks.pyx` for the server-side rules.
"""

from tenure._api import tracing
from tenure._api.codec import locks
from tenure._api.commands import deadline_after, seconds_until
from tenure._api.holders import decode_owner, holders_command
from tenure._services.locks.acquisitions import DISMISSED_ANSWER, RAISE_LEVEL_HINT
from tenure.config import refuse
from tenure.errors import Refused
lazy from tenure._api.backend import Backend

MAX_TOKEN = (1 << 63) - 1
FEATURE_LEVEL_TOO_LOW = f"the store's feature level does not support revocation yet: {RAISE_LEVEL_HINT}"


def check_arguments(token: object, force: object) -> None:
    """Raise `InvalidArgument` unless `token` is an integer in the range of fencing tokens, and `force` a boolean."""
    if isinstance(token, bool) or not isinstance(token, int) or not 0 <= token <= MAX_TOKEN:
        raise refuse("token", f"expected the holder's integer token, not {token!r}")
    if not isinstance(force, bool):
        raise refuse("force", f"expected True or False, not {force!r}")


def revoke(backend: Backend, name: bytes, token: int, timeout_s: float | None, *, force: bool = False) -> bool:
    """Stop the holder with `token` from renewing the lock. With `force`, free the lock immediately.

    Returns whether that holder had the lock. With `force`, this function looks up the owner first, because a retry
    after a lost response would find the lock already free.
    """
    check_arguments(token, force)
    deadline = deadline_after(timeout_s)
    owner = decode_owner(tracing.query(backend, holders_command(name, name + b"\0"), timeout_s)) if force else None
    answer = tracing.send(backend, request_for(name, token, force), seconds_until(deadline))
    return is_revoked(answer) or (owner is not None and owner.token == token)


async def revoke_async(
    backend: Backend, name: bytes, token: int, timeout_s: float | None, *, force: bool = False
) -> bool:
    """The asyncio version of `revoke`."""
    check_arguments(token, force)
    deadline, command = deadline_after(timeout_s), holders_command(name, name + b"\0")
    owner = decode_owner(await tracing.query_async(backend, command, timeout_s)) if force else None
    answer = await tracing.send_async(backend, request_for(name, token, force), seconds_until(deadline))
    return is_revoked(answer) or (owner is not None and owner.token == token)


def request_for(name: bytes, token: int, force: bool) -> bytes:
    return locks.encode(locks.FREE if force else locks.REVOKE, name, token)


def is_revoked(answer: bytes) -> bool:
    if answer == DISMISSED_ANSWER:
        raise Refused(f"nothing was revoked, since {FEATURE_LEVEL_TOO_LOW}")
    return locks.decode(answer) != 0
