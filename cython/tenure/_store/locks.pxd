"""Locks: the holder of each name, its expiry, and the queue of waiting requests.

    request    language u8 = 4, then numbers and strings (codec.pxd): what is asked (LockRequest), name, holder,
               for how many milliseconds it is held, how many milliseconds to wait for it; then, optionally, a note
               and the number 0
    answer     the token, 0 = it is not held; a padded 0 = it was dismissed from the queue
    state      of the group's own database: key "lock" and the name; its value: token u64, holder; it ends with the lock.
               After a LOCK_TAKE with a note, the value continues: the group's time of the grant u64, the note.
               Key "took" and the holder u64; its value: the token u64 that a repetition got, and 8 more bytes
               if that was dismissed; it ends after a day

A *holder* is a random number drawn for each attempt to take a lock. A *token* is the version that took the lock, so
tokens only increase. A service that remembers the highest token can reject a holder that does not know yet that it has
lost the lock. Blocked requests are served in order of arrival. A release also cancels the same holder's blocked requests.

A *note* tells operators who the holder is. Leaders up to release 3757888 take a request with a note for malformed.

A process that lets a lock expire does not run, and each of its waiting requests would keep that lock for another TTL. So the
expiry *dismisses* the requests with the holder's note, if the note ends with a newline. By that, a client says that it asks
again under a new holder. Clients up to release 01a181e4 would take a dismissal for the end of their time to wait.

A client's lock requests have no number, because the holder identifies them. A client that repeats LOCK_TAKE pads its last
number (deduplication.pxd). The answer is then kept, and is final for that holder: a late copy takes nothing. Late copies
of the other kinds can only renew or release a lock that the same holder still has.

A member *withdraws* a LOCK_TAKE whose connection has ended, by the same request with the kind LOCK_GIVE_BACK and the last
number padded. Earlier releases do not pad it, but a client's own release has no time to wait. A withdrawal is ignored once
a repetition was answered, since the client has come back on another connection and relies on that answer.
"""

cdef enum LockRequest:
    LOCK_TAKE = 1               # acquire, after all earlier requests
    LOCK_KEEP = 2               # renew the TTL
    LOCK_GIVE_BACK = 3
