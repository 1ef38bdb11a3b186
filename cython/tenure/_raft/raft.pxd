# The host's interface to the pure Raft state machine.
#
# Not thread-safe. The core uses no threads, locks, clocks, sockets or files. Every input includes the caller's clock reading
# `now_ns` (0 = the clock could not be read). All output is returned in a *Ready*, a batch of things to write, send and apply
# (types.pxd). The core is deterministic.
#
# Order of a host's pass: inputs (`raft_step`, `raft_tick`, `raft_propose`, ...), then `raft_has_ready` / `raft_ready`; send
# `messages`; write `hard`, `snapshot`, `entries`; when durable, `raft_appended(number)` and then send `after_append` of every
# Ready up to that number; apply `committed` (`raft_apply_conf_change` for each change among them), then `raft_applied(index)`.
# Writes are acknowledged in order.
# A function that returns a Code leaves the member unchanged unless it returns OK; ERR_MEMORY and ERR_INVARIANT fail it.
#
# Members: a new member starts with an empty configuration and waits for the log; a leader learns of it by applying the change
# that adds it (`raft_propose_conf_change`, as a learner first, promoted when `raft_has_caught_up` allows). A host connects to
# every member of the configuration and keeps receiving from every host that connects: a joining member hears from its leader
# before it knows any configuration, and a removed member is notified by one last heartbeat. A leader that applied its own
# removal refuses proposals with ERR_REMOVED and steps down when the remaining members know of it (`on_removal`); its host
# should keep running until then.
#
# Numbered rules and hazards (Hnn) throughout this folder refer to docs/internals/lease-safety.md.

from libc.stdint cimport int32_t, int64_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.compiled cimport LeaseWord
from tenure._core.vec cimport Vec
from tenure._raft.state cimport Raft, RaftConfig
from tenure._raft.types cimport ConfChange, Configuration, Entry, HardState, Message, Ready, Snapshot

cdef void raft_default_config(RaftConfig* config) noexcept nogil

# Creates a member. `snapshot` (may be null) and `entries` are what storage recovered. `applied` is the last index that the
# state machine contains, and `configuration` is the one at that index. Takes its own reference to `lease` (may be null).
# Returns OK, ERR_MEMORY, or ERR_INVARIANT if the arguments contradict each other; `into` is null after an error. The member
# neither votes nor campaigns for `hard.promise_bound_ns`, the longest promise that it may have made before the restart (H04).
cdef int raft_new(
    Raft** into, const RaftConfig* config, const HardState* hard, const Configuration* configuration,
    const Snapshot* snapshot, const Vec[Entry]* entries, uint64_t applied, LeaseWord* lease, int64_t now_ns) noexcept nogil
cdef void raft_free(Raft* r) noexcept nogil            # invalidates the lease that readers see, and frees the member

# Handles a message from a peer, and takes its own references to the payloads. Returns ERR_UNKNOWN_PEER, and ignores the
# message, if it is a reply from a member outside the configuration.
cdef int raft_step(Raft* r, const Message* message, int64_t now_ns) noexcept nogil
cdef int raft_tick(Raft* r, int64_t now_ns) noexcept nogil
# How many ticks the caller may sleep through, and then deliver at once. All but the last of those ticks would only
# advance counters. The result is at least 1. Ask again after any input (such as a message), which may shorten the
# sleep.
cdef int32_t raft_idle_ticks(const Raft* r) noexcept nogil
# Whether heartbeats become due within the next `ticks` ticks.
cdef bint raft_heartbeat_due(const Raft* r, int32_t ticks) noexcept nogil
# Aligns heartbeats, so that a host with many groups wakes each peer only once. Call this when other groups send
# heartbeats. If half of this group's heartbeat interval has passed, its heartbeats go out at the next tick.
cdef void raft_align_heartbeat(Raft* r) noexcept nogil
cdef int raft_campaign(Raft* r, int64_t now_ns) noexcept nogil
# Appends one entry per payload, and takes its own references. `first_index` (may be null) receives the first entry's index.
cdef int raft_propose(Raft* r, Blob** payloads, size_t count, int64_t now_ns, uint64_t* first_index) noexcept nogil
# Appends an entry of kind ENTRY_HOST, which is exempt from `max_uncommitted_bytes`. Takes its own reference to `payload`.
cdef int raft_propose_host(Raft* r, Blob* payload, int64_t now_ns) noexcept nogil
# Proposes a change of membership, and copies the change's contexts. On OK, an entry was appended at `index`. If `refused`
# is OK too, the entry carries the change. Otherwise the entry is empty, and `refused` says why: ERR_CHANGE_PENDING (an
# earlier change may be unapplied here: try again when more is applied), ERR_ALREADY_JOINT (first leave the joint
# configuration, by proposing an empty change), or ERR_NOT_JOINT (an empty change, but no joint configuration to leave). Any
# other result means that nothing was appended: ERR_NOT_LEADER, ERR_REMOVED, ERR_TRANSFER, ERR_OVERLOADED or
# ERR_TOO_LARGE, as with `raft_propose`; ERR_BAD_CHANGE (malformed); or ERR_NEEDS_JOINT, ERR_NO_VOTERS,
# ERR_TOO_MANY_MEMBERS or ERR_LEARNER_FIRST (the change cannot be applied to this configuration).
cdef int raft_propose_conf_change(
    Raft* r, const ConfChange* change, int64_t now_ns, uint64_t* index, int32_t* refused) noexcept nogil
# Starts a quorum read. A later Ready has a ReadState with this id and the outcome, unless the request is forwarded to the
# leader and lost. The caller must never reuse a `read_id`.
cdef int raft_read_index(Raft* r, uint64_t read_id, int64_t now_ns) noexcept nogil
cdef int raft_transfer(Raft* r, uint64_t target, int64_t now_ns) noexcept nogil
# Withdraws the lease for the rest of the term, frees the voters from their promises not to vote, asks the best follower
# to take over, and steps down. Used for a graceful stop or a stalled disk. If grants (leases of followers) are
# outstanding, the member leads until they have ended, and refuses proposals.
cdef int raft_step_down(Raft* r, int64_t now_ns) noexcept nogil
# Call this when the state machine rolls back below the applied index. The member has no lease until the host calls
# `raft_resume_lease`, once the state machine has caught up.
cdef void raft_suspend_lease(Raft* r, int64_t now_ns) noexcept nogil
cdef void raft_resume_lease(Raft* r, int64_t now_ns) noexcept nogil
# Makes a follower forget which member leads. Does nothing while leases are on.
cdef void raft_forget_leader(Raft* r) noexcept nogil
cdef void raft_report_unreachable(Raft* r, uint64_t id) noexcept nogil
cdef int raft_report_snapshot(Raft* r, uint64_t id, bint delivered, int64_t now_ns) noexcept nogil

cdef bint raft_has_ready(const Raft* r) noexcept nogil
# Fills `ready`, which must be zeroed, with the next batch of output. The caller frees it with `ready_release`.
cdef int raft_ready(Raft* r, Ready* ready) noexcept nogil
cdef int raft_appended(Raft* r, uint64_t number, int64_t now_ns) noexcept nogil
cdef int raft_applied(Raft* r, uint64_t index, int64_t now_ns) noexcept nogil
# Applies a change of membership. The host must call this for every committed entry that `is_change`, in order, before it
# reports the entry with `raft_applied`; otherwise the member fails with ERR_INVARIANT. On OK, `r.configuration` has the members
# after this entry, or later ones from a snapshot. The host then connects to new members (`conf_change_decode` gives
# their contexts), disconnects from removed ones, and stores the configuration with the next snapshot. ERR_BAD_CHANGE,
# ERR_ALREADY_JOINT, ERR_NOT_JOINT, ERR_SIMPLE_IN_JOINT, ERR_NEEDS_JOINT, ERR_NO_VOTERS and ERR_TOO_MANY_MEMBERS mean that
# the change is impossible on every member, and changes nothing; they occur only with `disable_change_validation`.
# ERR_INVARIANT means that the entry cannot be decoded (a later version, or damage); the member has then failed.
cdef int raft_apply_conf_change(Raft* r, const Entry* entry, int64_t now_ns) noexcept nogil
# Applies the change of membership at `index` ahead of the state machine. It must be the next change, some leader must have
# applied it, and this member must not lead. Returns the same codes as `raft_apply_conf_change`, which the host still calls
# when the machine reaches the entry. Until then, a snapshot must be stored with `applied_configuration`.
cdef int raft_apply_conf_change_early(Raft* r, uint64_t index, int64_t now_ns) noexcept nogil
# Reports a durable snapshot of the state machine at `index` <= applied. The leader sends this snapshot to lagging members.
# `configuration` is the one at `index`. Null means the current configuration; the result is then ERR_UNAVAILABLE if the
# current configuration is of a later index.
cdef int raft_record_snapshot(Raft* r, uint64_t index, const Configuration* configuration) noexcept nogil
# Drops the entries up to and including `index`, which must not exceed the latest snapshot's.
cdef int raft_compact(Raft* r, uint64_t index) noexcept nogil
# Like `raft_compact`, but moves the entries to the empty array `dropped`, which the caller must release. Takes time only for
# the entries that remain. After an error, nothing has changed.
cdef int raft_compact_into(Raft* r, uint64_t index, Vec[Entry]* dropped) noexcept nogil

cdef inline uint64_t raft_last_index(const Raft* r) noexcept nogil:
    return log_last_index(&r.log)

# Fails the member after an error of its storage or state machine. The lease is withdrawn, and the next Ready fails all
# pending reads.
cdef void raft_fail(Raft* r, int code) noexcept nogil
# Makes a failed member a follower that knows no leader. It hears of no election, so it must not name a leader, or itself.
# Does nothing unless the member has failed.
cdef void raft_resign(Raft* r) noexcept nogil
