"""Locks: the holder of each name, its expiry, and the queue of waiting requests.

    request    language u8 = 4, then numbers and strings (codec.pxd): what is asked (LockRequest), name, holder,
               for how many milliseconds it is held, how many milliseconds to wait for it
    answer     the token, 0 = it is not held
    state      of the group's own database: key "lock" and the name; its value: token u64, holder; it ends with the lock

A *holder* is a random number drawn for each attempt to take a lock. A *token* is the version that took the lock, so
tokens only increase. A service that remembers the highest token can reject a holder that does not know yet that it has
lost the lock. Blocked requests are served in order of arrival. A release also cancels the same holder's blocked requests.
"""

cdef enum LockRequest:
    LOCK_TAKE = 1               # acquire, after all earlier requests
    LOCK_KEEP = 2               # renew the TTL
    LOCK_GIVE_BACK = 3
