"""The structs of a group's replica on this host, and the numbers by which it tells what happened. See `member.pxd`."""

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t

from tenure._core.applied_index cimport AppliedWord
from tenure._core.blob cimport Blob
from tenure._core.lease cimport LeaseWord
from tenure._core.queue cimport Queue
from tenure._core.state_machine cimport StateMachine
from tenure._core.vec cimport Vec
from tenure._core.wakeup cimport Wakeup
from tenure._host.disk_lag cimport DiskLag
from tenure._host.gauges cimport MemberGauges
from tenure._host.history cimport History
from tenure._host.log_writer cimport Writer
from tenure._host.peers.roster cimport Roster
from tenure._host.snapshots.snapshotter cimport Snapshotter
from tenure._host.waiter cimport Caller
from tenure._net.transport cimport Transport
from tenure._raft.state cimport Raft
from tenure._raft.types cimport Entry, Message, Snapshot
from tenure._storage.snapshot_file cimport SnapshotBytes

cdef enum Outcome:
    # How a submission ends; values below 100 are a Code of `_raft.types`.
    OUTCOME_OK = 0
    OUTCOME_UNKNOWN = 101       # it may or may not take effect
    OUTCOME_CLOSED = 102        # refused: the host is closing
    OUTCOME_FAILED = 103        # refused: the member has failed
    OUTCOME_LOST = 104          # another leader's entry stands where this proposal stood: it never takes effect
    OUTCOME_DIVERGED = 105      # why a member failed: its state is not the leader's
    OUTCOME_GIVEN_UP = 106      # its time was up before anything had begun: it never will
    OUTCOME_FULL = 107          # refused: the store has reached its limit of memory
    OUTCOME_BEGUN_ANEW = 108    # why a member failed: its group was begun anew beside the one that counts it as a member
    OUTCOME_NEWER = 109         # why a member failed: the log has a kind of change that this build does not know
    OUTCOME_REFUSED = 121       # the state machine refused the command; the value says why
    OUTCOME_SKIPPED = 122       # the state machine raised over the command, and nobody applies it
    OUTCOME_RAISED = 123        # why a member failed: the same, and the machine cannot go back

cdef enum EventKind:
    EVENT_ROLE = 1              # role, leader or term changed
    EVENT_LEADER_LOST = 2       # this member was the leader and is no longer
    EVENT_FAILED = 3
    EVENT_MEMBERS = 5           # the configuration, or where somebody is, changed
    EVENT_STALLED = 4           # the disk stalled past its limit; leadership was given up
    EVENT_MEMBERSHIP_STATUS = 6          # how this member stands with the others is another than before
    EVENT_SLOW_DISK = 7         # this disk was slower than the others': leadership is being handed over to `leader`

cdef struct Event:
    int32_t kind
    uint32_t group
    int32_t role
    uint64_t term
    uint64_t leader
    int32_t code

cdef enum BatchKind:
    BATCH_ENTRIES = 0           # apply them
    BATCH_DUMP = 1              # take a snapshot
    BATCH_RESTORE = 2           # become what the snapshot at `index` and `term` holds; 0: what the machine was at first

cdef struct ApplyBatch:
    # For the thread of a state machine written in Python; see python_machine.pyx.
    int32_t kind
    uint32_t generation
    Vec[Entry] entries
    uint64_t index
    uint64_t term
    bint back                   # readers may still look at a later state

cdef struct Applied:
    # What came of one entry.
    Blob* value
    int32_t code                # OUTCOME_OK or OUTCOME_REFUSED

cdef struct Mark:
    uint64_t index              # nobody applies the command here
    uint64_t entry              # where the log says so
    bint heeded

cdef struct PythonMachine:
    # See python_machine.pyx.
    bint present                # `machine.apply` is null
    bint dumps                  # it takes snapshots
    bint dumping                # its thread was asked for one
    bint restoring              # its thread must hear of the snapshot at `restore_index` next
    bint going_back
    uint32_t generation
    uint64_t restore_index      # of the snapshot that this generation began with
    uint64_t restore_term
    uint64_t handed             # the last entry that its thread was given
    uint64_t behind             # nobody reads it before it has applied this again; 0 = it stands at `applied`
    # See skipped_commands.pyx.
    Vec[Mark] marks
    uint64_t passed             # a leader has let the group go on up to here
    uint64_t first_term         # of the first leader that this process has known; 0 = none yet
    uint64_t raised             # the machine raised here, and no verdict is known; 0 = no
    uint64_t proposed_term      # of the own proposal of a mark
    uint64_t asked_id           # the ReadIndex about it, and its answer
    uint64_t asked_index
    int64_t asked_ns            # CLOCK_MONOTONIC

cdef struct PendingProposal:
    uint64_t index
    uint64_t term
    int64_t began_ns
    Caller caller

cdef struct PendingRead:
    uint64_t read_id
    uint64_t index
    int32_t code                # OK, or why it will not be confirmed
    bint confirmed
    uint64_t tick               # the member's `ticks` when it came
    uint64_t count              # of the clients' reads that it stands for
    int64_t began_ns
    Caller caller

cdef struct Outgoing:
    # A Ready that was taken; its acknowledgements leave when it and all before it are durable.
    uint64_t number
    bint writing
    Vec[Message] after_append

cdef struct Answer:
    Caller caller
    int64_t began_ns
    uint64_t index
    uint64_t term
    int32_t code
    Blob* value

cdef struct SnapshotPeer:
    # A member that the leader sent a snapshot, until it has caught up; see transfer.pyx.
    uint64_t id
    uint64_t index              # the entries behind it are kept
    uint64_t bytes              # `total_bytes` there
    uint64_t floor              # what it has of older snapshots is of no use to it any more
    int64_t heard_ns            # CLOCK_MONOTONIC, as the next
    int64_t offered_ns
    bint waiting                # the core waits for it to install a snapshot
    bint serving                # a piece for it is with the snapshot thread

cdef struct Download:
    # The file that is received, which may be older than the snapshot that the leader last named. index 0 = none.
    uint64_t index
    uint64_t term
    SnapshotBytes bytes_of      # size 0 = not known yet
    uint64_t received           # bytes of it that are here

cdef struct Transfer:
    # As leader.
    Vec[SnapshotPeer] peers
    uint64_t hold_bytes         # of entries that may be kept for one of them
    # As the member behind. The leader's message waits until a file is here, whole, durable, and loaded beside the machine.
    bint receiving
    bint storing                # the snapshot thread is at it
    bint resuming               # ... and looks for what a former process received
    Message held                # owns its snapshot
    Download download
    uint64_t left_index         # of the beginning of a file that a former process left; 0 = none, or it was looked at
    int64_t told_ns             # CLOCK_MONOTONIC, as the next: when the leader last heard of this member
    int64_t asked_ns            # when it was last asked for a piece
    int64_t patience_ns         # after which it is asked again
    void* load                  # what `loaded` is of; null = none
    Snapshot loaded
    uint64_t installing         # adopted, and not yet durable in the log; 0 = none

cdef struct MemberSnapshots:
    # See scheduling.pyx.  marked <= previous.index < latest.index <= applied
    Snapshotter* snapshotter
    uint64_t every              # entries between two snapshots; 0 = none are taken
    uint64_t applied_bytes      # commands applied since the last cut
    uint64_t requested          # somebody asked for a snapshot that covers this index
    uint64_t total_bytes        # of entries applied since the start, with what each costs beside its command
    uint64_t cut_bytes          # `total_bytes` at the cut of the running one
    uint64_t latest_bytes       # ... and at that of `latest`
    Snapshot latest             # whole and durable in a file; index 0 = none
    Snapshot previous           # the one before it
    uint64_t marked             # the log on disk starts behind this index
    uint64_t compact_to         # entries up to here may leave memory; 0 = nothing to do
    int64_t retry_ns            # CLOCK_MONOTONIC: none is begun before, since one failed
    bint running                # one of this member's own
    bint held_back              # entries are kept for a member that seems to be there and lacks them
    int64_t look_ns             # CLOCK_MONOTONIC: when that is looked at again
    bint renew                  # the file of `latest` is damaged
    uint64_t pinned             # what the log has of this group up to here keeps many old segments; 0 = nothing does

cdef enum:
    HASHES_KEPT = 1024

cdef struct StateHash:
    uint64_t index
    uint64_t hash               # of the state machine, everything up to `index` applied

cdef struct MemberHashes:
    # See divergence.pyx.
    StateHash kept[HASHES_KEPT] # a ring; number n stands at n % HASHES_KEPT
    uint64_t count              # that were ever noted
    int64_t due_ns              # CLOCK_MONOTONIC: as leader, when the next are told

cdef struct MemberTime:
    # See timekeeper.pyx. How far the group's time is ahead of this machine's lease clock,
    int64_t told_ahead_ns       # as the state machine was told
    int64_t noted_ahead_ns      # as the directory remembers it
    int64_t noted_ns            # ... since then; 0 = it does not

cdef struct Member:
    uint32_t group
    uint64_t id
    Raft* raft
    LeaseWord* lease
    AppliedWord* applied
    StateMachine machine        # `apply` null: entries go to a Python thread
    PythonMachine python
    Queue* apply_queue          # of ApplyBatch*, with its wakeup; null with a native machine
    Wakeup* apply_wakeup
    Queue* events               # of Event*
    Wakeup* events_wakeup
    Transport* transport
    Writer* writer
    MemberSnapshots snapshots
    Transfer transfer
    MemberHashes hashes
    MemberTime time
    MemberGauges* gauges
    Vec[PendingProposal] proposals
    size_t proposals_head
    uint64_t applied_term       # of the last entry that was applied
    uint64_t hashed             # 1 + the index whose state the gauges have the hash of; 0 = of none
    Vec[PendingRead] reads      # in the order of their ids
    uint64_t ticks
    Roster* roster              # the host's
    uint64_t connected_index    # the configuration that the transport was last brought in line with
    int64_t differs_ns          # CLOCK_MONOTONIC: since when it is another than that of the host's own group; 0 = it is not
    Vec[Outgoing] outgoing
    Vec[Entry] to_apply
    size_t apply_head           # applied up to here
    Vec[Answer] answers
    uint64_t unapplied_bytes
    uint64_t max_unapplied_bytes
    uint64_t next_read_id
    int64_t oldest_write_ns     # CLOCK_MONOTONIC when the oldest write in flight was queued; 0 = none
    int32_t writes_in_flight
    int32_t last_role
    uint64_t last_lead
    DiskLag disk_lag
    History history
    bint stalled
    bint stopped                # failed or closed, and everybody was told
