"""Distributed locks and elections: one holder at a time across the Raft group, granted in order of arrival.

A lock expires `ttl` seconds after its last renewal. The holder measures the TTL on its own clock, starting just before
each request, and treats the lock as lost slightly early to allow for clock drift. This lets a disconnected or paused
holder tell that it has lost the lock. However, its earlier requests to other services can still arrive late. The
fencing *token* guards against late requests: tokens only increase, so a service that remembers the highest one can
reject a stale holder.

A *block* is the code between acquiring a lock and releasing it. A lock belongs to its block rather than to a thread,
because a web framework may enter and leave a block in different pool threads, and reuse one thread for many requests.

Callers send the acquire and release requests themselves, so an uncontended lock costs two writes and no thread switch.
tenure's background thread renews the lock, and completes any release that the caller could not.

Ephemeral keys and semaphores are built from locks. For semaphores, see `permit_acquirer`.
"""

from tenure._services.locks.ephemeral_keys import AsyncEphemeralKey, EphemeralKey
from tenure._services.locks.lock import AsyncLock, Lock
from tenure._services.locks.semaphores import AsyncPermit, AsyncSemaphore, Permit, Semaphore

__all__ = [
    "AsyncEphemeralKey",
    "AsyncLock",
    "AsyncPermit",
    "AsyncSemaphore",
    "EphemeralKey",
    "Lock",
    "Permit",
    "Semaphore",
]
