# Server-side support for a `tenure.connect` client: retrying its requests, and releasing a lock that was granted after the
# client disconnected. Loop thread only, unless noted.

from tenure._core.blob cimport Blob
from tenure._host.requests.compiled cimport Forwarder
from tenure._redis.compiled cimport Call
from tenure._store.views.compiled cimport Journal, KeyChange

cdef enum:
    PAGE_BYTES = 1 << 20

# Appends a change to the reply: version, number, key and value. Returns 1, or 0 if there is nothing to report, or -1 if the
# change's value is no longer available.
cdef int reply_change(Call* c, const Journal* j, const KeyChange* one) noexcept nogil
# Builds a request to release the lock that `request` waits for; null if there is none or out of memory. Thread-safe.
cdef Blob* lock_withdrawal_new(Blob* request) noexcept nogil
# Sends a request from `lock_withdrawal_new` to the leader, and takes ownership of the caller's reference to it.
cdef void submit_lock_withdrawal(Forwarder* f, Blob* withdrawal) noexcept nogil
