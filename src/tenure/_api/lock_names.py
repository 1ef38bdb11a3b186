"""The names under which a group stores its locks.

Elections and semaphores are built from locks: one for each election *role*, and one for each semaphore *permit*. A
prefix in the lock's *stored name* (the name that the group sees) distinguishes them from ordinary locks. So does that
of an ephemeral key's lock, whose requests also set, renew and delete the key.
"""

from typing import Literal

ROLE_PREFIX = b"\0role:"  # a prefix that keeps role names from colliding with lock names
SEMAPHORE_PREFIX = b"\0semaphore:"  # the name prefix of a semaphore's locks; see `_services/locks/permits.py`
EPHEMERAL_PREFIX = b"\0key:"  # followed by the ephemeral key; see `_store/state/ephemeral_keys.pxd`


def split_stored_name(name: bytes) -> tuple[Literal["lock", "role", "semaphore", "ephemeral key"], bytes]:
    """Split a stored name into the kind of lock and the name that the user gave it."""
    if name.startswith(SEMAPHORE_PREFIX):
        return "semaphore", name.removeprefix(SEMAPHORE_PREFIX).rpartition(b"\0")[0]
    if name.startswith(EPHEMERAL_PREFIX):
        return "ephemeral key", name.removeprefix(EPHEMERAL_PREFIX)
    return "role" if name.startswith(ROLE_PREFIX) else "lock", name.removeprefix(ROLE_PREFIX)


def queue_of(name: bytes) -> bytes:
    """Return the name of the queue in which requests for a lock wait. The permits of a semaphore share one."""
    if name.startswith(SEMAPHORE_PREFIX) and (end := name.rindex(b"\0")):
        return name[: end + 1]
    return name


def is_listed(name: bytes) -> bool:
    """Whether the lock with this stored name is shown to operators. Internal locks and semaphore queues are hidden."""
    if name.startswith(SEMAPHORE_PREFIX):
        return not name.endswith(b"\0")
    return name.startswith((ROLE_PREFIX, EPHEMERAL_PREFIX)) or not name.startswith(b"\0")
