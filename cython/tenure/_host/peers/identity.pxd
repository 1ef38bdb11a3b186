# This host's member id and start counter, which can change at run time. Loop thread only; all pointers are borrowed.
#
# The *identity file* in the data directory stores both values.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._host.requests.compiled cimport Replica
from tenure._host.state.compiled cimport Member
from tenure._host.workers.compiled cimport SnapshotJob, Snapshotter
from tenure._net.compiled cimport RefusedFrame, Transport

cdef struct Identity:
    Member* member                 # this host's member of the first group (group 0)
    const Vec[Replica]* replicas
    Transport* transport
    PeerLinks* peer_links
    PeerInfos* peer_infos
    Snapshotter* snapshotter
    uint64_t start_counter         # the start counter that this host sends in handshakes
    uint64_t wanted_id             # the member id to write to the identity file next; 0 = keep the id
    uint64_t wanted_start_counter  # the start counter to write to the identity file next; 0 = keep the counter
    # The member id under which a peer has dialled this host, which has neither voted nor stored anything yet.
    # `identity_step` adopts that id. 0 = none.
    uint64_t dialled_id
    bint writing                   # the snapshot thread is writing the identity file
    int64_t retry_at_ns            # CLOCK_MONOTONIC: when a failed write of the identity file may be retried

# Handles a refused handshake with the peer `host`. `here` is true if this host refused the peer, and false if the peer
# refused this host. `to` is the member id that was dialled.
cdef void identity_on_refusal(
    Identity* i, uint64_t host, uint64_t to, const RefusedFrame* refused, bint here, int64_t now_ns) noexcept nogil
# Handles a DATA_IDENTITY frame, in which a peer reports the id that the group has given this host.
cdef void identity_on_assignment(Identity* i, const char* bytes, uint32_t size) noexcept nogil
# Adopts the id in `dialled_id`, if any, and starts writing `wanted_id` or `wanted_start_counter` to the identity file. Call
# once in each iteration of the loop, and never from within a callback.
cdef void identity_step(Identity* i, int64_t now_ns, int64_t monotonic_ns) noexcept nogil
# Handles the snapshot thread's result of writing the identity file. Frees the job.
cdef void identity_on_write_done(Identity* i, SnapshotJob* job, int64_t now_ns, int64_t monotonic_ns) noexcept nogil
