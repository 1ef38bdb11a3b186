# The resolver: a thread that looks names up, for a loop that must not wait for that.
#
# The loop asks and takes answers; the descriptor becomes readable when there are some. The thread touches only its
# lookups, and never Python. The queue is bounded: a lookup that does not fit is refused, and requested again with the
# next dial.

from libc.stdint cimport uint32_t, uint64_t
from libcpp.atomic cimport atomic

from tenure._core.compiled cimport LoopWakeup, Queue, Wakeup
from tenure._core.posix cimport pthread_t

cdef enum:
    NAME_BYTES = 256            # a name has at most 253 characters, and a terminating zero
    NAME_ADDRESSES = 8          # per name; further ones are ignored

cdef struct Lookup:
    uint64_t peer               # the caller's tag
    uint64_t number
    char name[NAME_BYTES]
    int code                    # of getaddrinfo: 0, or an EAI_
    uint32_t count
    SocketAddress found[NAME_ADDRESSES]     # in the order in which they should be tried; without a port


cdef extern from "tenure/_net/resolver.hpp" namespace "tenure" nogil:
    cdef cppclass Resolver:
        Queue asked             # of Lookup*: the loop pushes, the thread pops
        Queue answered          # the other way round
        Wakeup wakeup           # the thread's
        LoopWakeup loop
        Wakeup ended
        pthread_t thread
        uint32_t under_way      # requested and not collected yet; only the loop uses it
        uint64_t last_number    # the loop's
        atomic[uint32_t] stopping
        atomic[uint32_t] owners     # the loop and the thread; the last to let go frees it

    Resolver* resolver_new() noexcept
    void resolver_delete(Resolver* resolver) noexcept
