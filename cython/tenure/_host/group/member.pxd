# One group's replica on this host. Only the loop thread calls anything here, except for reading the gauges.

from libc.stdint cimport int32_t, int64_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._host.state.compiled cimport Caller, Member
from tenure._host.workers.compiled cimport WriteJob
from tenure._raft.types cimport Message
from tenure._storage.compiled cimport StorageError

# `_host/requests` cimports these and `Member` from this folder, because the simulators replace this module by its name.
from tenure._host.state.compiled cimport (
    OUTCOME_CLOSED, OUTCOME_FAILED, OUTCOME_GIVEN_UP, OUTCOME_LOST, OUTCOME_OK, OUTCOME_REFUSED, OUTCOME_SKIPPED,
    OUTCOME_UNKNOWN,
)

cdef void member_propose(Member* m, Blob** payloads, Caller* callers, size_t count, int64_t now_ns) noexcept nogil
# Proposes the change of membership that is encoded in `payload` (conf_change.pxd). The caller gets OUTCOME_OK once the
# change is applied here, or at once the error of `raft_propose_conf_change`. Takes ownership of the payload.
cdef void member_propose_change(Member* m, Blob* payload, bint is_v1, const Caller* caller, int64_t now_ns) noexcept nogil
# Returns the applied configuration and the members' addresses, encoded by `encode_members`; null if out of memory.
cdef Blob* member_encode_membership(const Member* m) noexcept nogil
cdef void member_notify_members(Member* m) noexcept nogil
cdef void member_notify_membership_status(Member* m) noexcept nogil
cdef void member_notify_silent_peer(Member* m, uint64_t peer) noexcept nogil
cdef void member_read(Member* m, const Caller* caller, int64_t now_ns) noexcept nogil
# Starts one quorum read (ReadIndex) for `count` client reads. If `count` is 0, it is not counted and requests no grant.
# Returns False if the read was refused; `caller` has then received the error.
cdef bint member_read_batch(Member* m, const Caller* caller, uint64_t count, int64_t now_ns) noexcept nogil
cdef void member_receive(Member* m, Message* message, int64_t now_ns) noexcept nogil
# Call when a connection to or from this peer has opened. Repeats the requests for reads and votes that the peer has not
# answered.
cdef void member_reconnected(Member* m, uint64_t peer) noexcept nogil
# Records in the statistics whether the lease was renewed or has ended since the last call. Call before handling messages
# that may renew the lease.
cdef void member_record_lease_state(Member* m, int64_t now_ns) noexcept nogil
cdef void member_tick(Member* m, int64_t now_ns, int64_t monotonic_ns, int64_t stall_limit_ns) noexcept nogil
# For how many ticks the loop may sleep: up to and including the next tick that does more than advance counters.
cdef int32_t member_idle_ticks(const Member* m) noexcept nogil
# Returns the time (CLOCK_MONOTONIC) at which the pending log writes count as stalled; INT64_MAX if none is pending.
# The loop must tick then, even if `member_idle_ticks` allows a longer sleep.
cdef int64_t member_due_ns(const Member* m, int64_t stall_limit_ns) noexcept nogil
# Hands a job to the log writer, and takes ownership of it. Returns False, and drops the job, if the writer's queue is full.
cdef bint queue_write_job(Member* m, WriteJob* job) noexcept nogil
cdef void member_on_write_done(Member* m, WriteJob* job, int64_t now_ns) noexcept nogil
cdef void member_fail(Member* m, int32_t code, int32_t outcome) noexcept nogil
cdef void member_fail_on_disk(Member* m, int32_t code, const StorageError* error) noexcept nogil
cdef void member_release(Member* m) noexcept nogil

# ---- functions that apply.pyx calls

# Sends and writes what Raft's next Ready asks for, and queues its committed entries. Returns False if the member has
# failed.
cdef bint process_ready(Member* m, int64_t now_ns) noexcept nogil
# Answers the quorum reads that Raft has confirmed, and whose read index this member has applied.
cdef void answer_reads(Member* m) noexcept nogil
cdef void publish_freshness(Member* m, int64_t fresh_ns) noexcept nogil
cdef void publish_gauges(Member* m) noexcept nogil
