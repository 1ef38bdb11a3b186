# Locks: the holder of each name, its expiry, and the queue of waiting requests.
#
#     request    language u8 = 4, then numbers and strings (tree/codec.pxd): kind (LockRequest), name, holder,
#                the lock's TTL in milliseconds, how many milliseconds to wait for the lock; then, optionally, a note
#                and the number 0. For an ephemeral key, an empty string, the number 1 and the key's value precede the note.
#     answer     the token, 0 = the caller does not hold the lock; a padded 0 = the request was dismissed from the queue;
#                a 0 that is padded twice = the store is too full for the ephemeral key
#     state      in the group's own database: key "lock" and the name; its value: token u64, holder; its TTL is the lock's.
#                After a LOCK_ACQUIRE with a note, the value continues: the group's time when it was taken u64, the note.
#                Key "took" and the holder u64; its value: the token u64 that a retry got, and 8 more bytes
#                if the retry was dismissed; this key expires after a day
#
# A *holder* is a random number drawn for each attempt to take a lock. A *token* is the store's version (its count of atomic
# writes) at which the lock was taken, so tokens only increase. A service that remembers the highest token can reject a holder
# that does not know yet that it has lost the lock. Blocked requests are served in order of arrival. A LOCK_RELEASE also
# cancels the same holder's blocked requests.
#
# A *note* tells operators who the holder is. Leaders up to release 3757888 reject a request with a note as malformed.
#
# The lock of an *ephemeral key* (state/ephemeral_keys.pxd) sets that key when it is acquired, and renews and deletes the key
# along with itself. LOCK_RENEW fails once the key is no longer bound to the lock. It carries an empty value, so that leaders up
# to release c1dcb18f reject it, instead of renewing only the lock. LOCK_ACQUIRE is rejected in the same way, as malformed,
# while the group's level is below EFFECT_RENEWAL.
#
# A process that lets a lock expire has probably stalled. Each of its waiting requests would take the lock in turn, and
# block it for another TTL. So the expiry *dismisses* the requests that have the same note as the expired lock: they are
# removed from the queue. A request is dismissed only if its note ends with a newline, which signals that the client will
# retry with a new holder. Clients up to release 01a181e4 would mistake a dismissal for a timeout.
#
# A client's lock requests have no deduplication number, because the holder identifies them. A client that repeats LOCK_ACQUIRE
# *pads* its last number: it encodes that number with a redundant zero byte (deduplication.pxd). The answer is then stored, and
# is final for that holder: a late copy acquires nothing. Late copies of the other kinds can only renew or release a lock that
# the same holder still has.
#
# A member *withdraws* a LOCK_ACQUIRE whose connection has ended, by sending the same request with the kind LOCK_RELEASE and
# the last number padded. Earlier releases do not pad that number. Their withdrawals are recognised by a nonzero wait
# timeout, which a client's own LOCK_RELEASE never has. A withdrawal is ignored once a retried LOCK_ACQUIRE has been answered,
# since the client has reconnected and relies on that answer.

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.blob cimport Blob, blob_begin, blob_finish, blob_new
from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport Reader, decode_bytes, decode_varint, make_reader, put_varint, varint_bytes

cdef enum:
    LOCK_LANGUAGE_BYTE = 4              # the first byte of a request, which names its format: LANGUAGE_LOCK (machine.pxd)
    LOCK_WAIT_FOREVER_MS = 0x10000000000000  # a request that asks to wait at least this long never times out

cdef enum LockRequest:
    LOCK_ACQUIRE = 1               # acquire the lock; earlier requests for the lock are served first
    LOCK_RENEW = 2               # renew the TTL
    LOCK_RELEASE = 3


cdef inline Reader seek_wait_timeout(const char* request, uint32_t size) noexcept nogil:
    """Return a reader positioned at a LOCK_ACQUIRE's wait timeout. For any other request, the reader's `failed` is set."""
    cdef Reader r = make_reader(request, size)
    if size < 2 or request[0] != LOCK_LANGUAGE_BYTE or request[1] != LOCK_ACQUIRE:
        r.failed = True
        return r
    r.at += 2
    decode_bytes(&r)
    decode_varint(&r)
    decode_varint(&r)
    return r


cdef inline uint64_t lock_wait_ms(const char* request, uint32_t size) noexcept nogil:
    """Return how long a request may wait for a lock; 0 if it does not wait, or is not a LOCK_ACQUIRE."""
    cdef Reader r = seek_wait_timeout(request, size)
    return 0 if r.failed else decode_varint(&r)


cdef inline Blob* lock_with_reduced_wait(const char* request, uint32_t size, uint64_t waited_ms) noexcept nogil:
    """Copy the request with its wait timeout reduced by `waited_ms`, to no less than 1 ms. Null if out of memory."""
    cdef Reader r = seek_wait_timeout(request, size)
    cdef size_t before = r.at - request
    cdef uint64_t wait_ms = 0 if r.failed else decode_varint(&r)
    cdef Vec[char] out
    cdef Blob* shorter
    if not 0 < wait_ms < LOCK_WAIT_FOREVER_MS:
        return blob_new(request, size)
    cdef bint padded = is_varint_padded(r.at)
    wait_ms -= min(waited_ms, wait_ms - 1)
    shorter = blob_begin(&out, before + varint_bytes(wait_ms) + padded + (r.end - r.at))
    if shorter == NULL:
        return NULL
    out.put(request, before)
    put_varint(&out, wait_ms)
    if padded:
        pad_varint(&out)
    out.put(r.at, r.end - r.at)
    return blob_finish(shorter, &out)
