# Declares `Endpoint`: a transport with its own epoll loop, for tests.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.vec cimport Vec
from tenure._net.compiled cimport Transport
from tenure._raft.types cimport Message as CMessage

cdef struct ReceivedMessage:
    uint32_t group
    int64_t now_ns
    CMessage message            # owned

cdef struct Introduction:
    uint64_t host
    uint32_t kind
    Blob* bytes                 # owned

cdef struct Inbox:
    # State for the callbacks, which cannot use Python objects.
    Transport* transport
    Vec[ReceivedMessage] received
    Vec[uint64_t] unreachable
    Vec[Introduction] introductions
    Blob* greeting              # sent to each peer on connect; may be null
    int64_t deliver_pause_ns    # delay added to each delivery
    bint close_on_deliver
    bint failed                 # out of memory

cdef class Endpoint:
    cdef Inbox inbox
    cdef int epoll_fd
    cdef readonly uint64_t id
    cdef Transport* opened(self) except NULL
