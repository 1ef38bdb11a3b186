"""The names and the listing of a semaphore's permits.

A *permit* is a lock with a unique name: that of the semaphore's *queue*, which ends with a zero byte, then the *size*
that the caller specified for the semaphore, a colon and a random number. See `_store/permits.pyx`.
"""

import secrets
lazy from typing import Any

from tenure._api.holders import held_from, holders_command
from tenure._api.lock_names import queue_of
from tenure._services.locks.acquisitions import Acquisition, LockOptions
from tenure._services.locks.blocks import Block
lazy from tenure._api.holders import Held
lazy from tenure._services.locks.blocks import Entry


def new_permit(queue: LockOptions, size: int, entry: Entry) -> Acquisition:
    """Return an acquisition for a permit with a new name, which has the TTL of `queue`."""
    name = b"%b%d:%016x" % (queue.name, size, secrets.randbits(64))
    options = LockOptions(queue.backend, name, queue.ttl_ms / 1000, release_on_death=queue.releases_on_death)
    options.size = size
    return Acquisition(options, Block(entry, reenters=False))


def listing_command(queue: LockOptions) -> list[bytes]:
    """Build the query that lists a semaphore's permits, and the lock with its queue's name."""
    return holders_command(queue.name, queue.family + b"\1")


def permits_in(queue: LockOptions, reply: list[Any]) -> list[Held]:
    """Decode the reply to `listing_command`, oldest permit first. Semaphores with longer names are left out."""
    own = [held_from(element) for element in reply if element[0] != queue.name == queue_of(element[0])]
    return sorted(own, key=lambda held: held.token)
