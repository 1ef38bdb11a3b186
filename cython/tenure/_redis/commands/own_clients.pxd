"""What a member does for a `tenure.connect` client: it repeats its requests, and releases a lock that was granted after it
left. Loop thread only, unless noted.
"""

from tenure._core.blob cimport Blob
from tenure._host.forwarder cimport Forwarder
from tenure._host.repetition cimport Envelope
from tenure._redis.call cimport Call
from tenure._store.views.watching cimport KeyChange

cdef enum:
    PAGE_BYTES = 1 << 20

# Appends the four elements of a change. False: the key has changed again, and that change is reported instead.
cdef bint reply_change(Call* c, const KeyChange* one) noexcept nogil
# How the forwarder repeats TENURE.CALL.
cdef const Envelope* call_envelope() noexcept nogil
# Builds the request that releases the lock which `request` waits for; null if there is none, or no memory. Any thread.
cdef Blob* withdrawal_new(Blob* request) noexcept nogil
# Sends the withdrawal to the leader. Takes over the reference.
cdef void withdraw(Forwarder* f, Blob* withdrawal) noexcept nogil
