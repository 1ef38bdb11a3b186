"""Releases a lock that was granted to a `tenure.connect` client after it left. Loop thread only, unless noted."""

from tenure._core.blob cimport Blob
from tenure._host.forwarder cimport Forwarder

# Builds the request that releases the lock which `request` waits for; null if there is none, or no memory. Any thread.
cdef Blob* withdrawal_new(Blob* request) noexcept nogil
# Sends the withdrawal to the leader. Takes over the reference.
cdef void withdraw(Forwarder* f, Blob* withdrawal) noexcept nogil
