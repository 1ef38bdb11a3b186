# A thread that resolves host names, so that the loop never blocks on DNS.
#
# The loop queues lookups, and a descriptor becomes readable when results are ready. The thread touches only its lookups, and
# never calls Python. If the queue is full, the lookup is refused and retried at the next dial.

from libc.stdint cimport uint32_t, uint64_t
from libcpp.atomic cimport atomic

from tenure._core.compiled cimport LoopWakeup, Queue, Wakeup
from tenure._core.posix cimport pthread_t

cdef enum:
    HOST_NAME_BYTES = 256       # a name has at most 253 characters, and a terminating zero
    MAX_NAME_ADDRESSES = 8      # per name; further ones are ignored

cdef struct Lookup:
    uint64_t peer                                   # the caller's tag
    uint64_t number
    char name[HOST_NAME_BYTES]
    int code                                        # the result of getaddrinfo: 0 or an EAI_ code
    uint32_t count
    SocketAddress addresses[MAX_NAME_ADDRESSES]     # in the order in which they should be tried; without a port


cdef extern from "tenure/_net/resolver.hpp" namespace "tenure" nogil:
    cdef cppclass Resolver:
        Queue asked             # of Lookup*: the loop pushes, the thread pops
        Queue answered          # the thread pushes, the loop pops
        Wakeup wakeup           # wakes the resolver thread
        LoopWakeup loop
        Wakeup ended
        pthread_t thread
        uint32_t in_flight      # requested and not collected yet; only the loop uses it
        uint64_t last_number    # loop thread only
        atomic[uint32_t] stopping
        atomic[uint32_t] owners     # reference count: the loop and the thread

    Resolver* resolver_new() noexcept
    void resolver_delete(Resolver* resolver) noexcept
