"""Locks and elections: one holder at a time in the whole Raft group, in order of arrival.

A lock expires `ttl` seconds after its holder last renewed it. The holder counts by its own clock, starting before its
request, and stops a little earlier than the group because clocks differ. So a holder that was cut off or paused notices
in time. But messages that it has already sent may arrive later, which is what the fencing *token* is for. Tokens only
increase, so a service that remembers the highest one can reject a stale holder.

A *block* is the code between acquiring a lock and releasing it. A lock belongs to its block, and not to a thread. A web
framework may enter and leave a block in different threads of a pool, and give one thread to many requests.

Callers acquire and release a lock themselves, so a free lock costs two writes and no change of thread. The background
thread, which runs tenure's own tasks, renews the lock. It also completes a release that a caller could not.

A semaphore is made of locks; see `admission` for its rule, and `waitlists` for how its callers wait.
"""

from tenure._api.locks.faces import AsyncLock, Lock
from tenure._api.locks.semaphores import AsyncPermit, AsyncSemaphore, Permit, Semaphore

__all__ = ["AsyncLock", "AsyncPermit", "AsyncSemaphore", "Lock", "Permit", "Semaphore"]
