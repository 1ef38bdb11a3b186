# The interface between a host and its protocol front ends: the loop's callbacks, and what a front end may use.
#
# A front end has a listener, sockets in the loop's epoll set, and a turn in each pass of the loop. It submits writes to the
# forwarder, in one of the store's request formats. It reads the state itself, after a *fence*: a check that the state shows
# every acknowledged write. Python creates a `FrontEnd` and gives it to a host, which opens it once.
#
# All functions run on the loop thread, with these exceptions: `start` runs before the loop, `close` and `free` after it,
# and `after_fork` in a forked child.
#
# A *front end* is a protocol server, such as the one for Redis clients.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.compiled cimport LoopWakeup
from tenure._host.requests.compiled cimport Evaluator, Forwarder
from tenure._host.state.compiled cimport Member
from tenure._net.compiled cimport TlsContext, Transport

cdef enum:
    FIRST_FRONT_TAG = 0x60         # the top byte of front end n's epoll tokens is FIRST_FRONT_TAG + n
    MAX_FRONT_ENDS = 8
    FIRST_FRONT_DATA_KIND = 0x100  # front end n owns the 16 data frame kinds that start at FIRST_FRONT_DATA_KIND + 16 * n

cdef struct HostContext:
    # What a front end is given when it opens. Every pointer stays valid as long as the front end lives.
    uint32_t number
    uint32_t groups             # how many Raft groups the host has; the front end serves only group 0
    int epoll_fd
    LoopWakeup* wakeup
    Member* member
    Forwarder* forwarder
    const Evaluator* evaluator
    Transport* transport

cdef struct FrontCallbacks:
    void* self                                      # the front end's state, passed to each callback; null = no front end
    # Starts the front end's threads. Called before the host's loop starts. Returns 0 or an errno.
    int (*start)(void* self) noexcept nogil
    void (*on_event)(void* self, uint64_t token, uint32_t events) noexcept nogil
    # whether the front end's threads have queued work, so that the loop must not sleep
    bint (*has_queued_work)(const void* self) noexcept nogil
    void (*serve)(void* self, int64_t monotonic_ns) noexcept nogil  # handles requests for about a millisecond
    # Sends replies, after entries were applied. Returns whether more work is ready at once.
    bint (*flush)(void* self) noexcept nogil
    void (*tick)(void* self, int64_t monotonic_ns) noexcept nogil
    # returns when `tick` is next needed (CLOCK_MONOTONIC); 0 = at once, INT64_MAX = no tick is needed
    int64_t (*due_ns)(const void* self) noexcept nogil
    void (*peer_connected)(void* self, uint64_t peer) noexcept nogil  # called when a connection to `peer` has opened
    # Handles a data frame from this front end's counterpart on `peer`. `kind` is the front end's own frame kind, 0 to
    # 15; see `front_data_kind`.
    void (*on_data)(void* self, uint64_t peer, uint32_t kind, const char* bytes, uint32_t size) noexcept nogil
    void (*set_tls)(void* self, TlsContext* context) noexcept nogil
    # Called when a graceful stop begins: stops accepting new work, and returns without waiting. The loop keeps running,
    # so requests in progress can still finish.
    void (*stop)(void* self) noexcept nogil
    # After `stop`: whether the loop should keep running for work that the forwarder does not have yet.
    bint (*is_busy)(const void* self) noexcept nogil
    # called last, just before the loop exits: sends the remaining replies to the clients
    void (*end)(void* self) noexcept nogil
    # Closes the front end's sockets and ends its threads, after the loop has exited or failed to start. Idempotent.
    void (*close)(void* self) noexcept nogil
    void (*free)(void* self) noexcept nogil
    # called in a forked child: releases what the child inherited, such as sockets that would keep the port bound
    void (*after_fork)(void* self) noexcept nogil


cdef inline uint32_t front_data_kind(const HostContext* context, uint32_t kind) noexcept nogil:
    """Convert a front end's own frame kind (0 to 15) to the data frame kind that is sent to peers."""
    return FIRST_FRONT_DATA_KIND + 16 * context.number + kind


cdef class FrontEnd:
    # Fills in `calls` and starts listening, or raises an error. Called once.
    cdef int open(self, const HostContext* context, FrontCallbacks* calls) except -1
