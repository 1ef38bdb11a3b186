"""What a host does about links that are down, silent or slow. Loop thread only.

The rules are in docs/internals/design/0024-links.md. A *copy* is one send of a command from a follower to its leader.
"""

from libc.stdint cimport int64_t, uint64_t

from tenure._host.host_state cimport Host

cdef enum:
    # Two kinds of data frames, both empty. Earlier releases ignore them.
    DATA_PROGRESS = 22          # a part of a frame has arrived from this frame's receiver
    DATA_REDIAL = 23            # nothing arrives from this frame's receiver, which should replace its connection

# These three are callbacks of the transport (`_net/transport_state.pxd`). `context` is the host.
cdef void link_disconnected(void* context, uint64_t peer) noexcept nogil
cdef void link_fell_silent(void* context, uint64_t peer) noexcept nogil
cdef void link_progressed(void* context, uint64_t peer) noexcept nogil
# Call when the connection to a peer has opened, after the greeting.
cdef void link_connected(Host* host, uint64_t peer) noexcept nogil
# Handles a DATA_PROGRESS frame.
cdef void link_progress_reported(Host* host, uint64_t peer) noexcept nogil
# Call about once a second. Cancels the blocked copies of the followers that have long stopped replying to this leader.
cdef void link_check_followers(Host* host, int64_t monotonic_ns) noexcept nogil
