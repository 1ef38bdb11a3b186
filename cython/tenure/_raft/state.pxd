"""The state of one member of one group. Every module of the package works on this struct; none of them keeps more.

    offset <= applied <= applying <= committed <= last          stable <= persisting <= last
    commit index sent to any peer <= applied here                 (while leases are asked for)
"""

from libc.stdint cimport int32_t, int64_t, uint8_t, uint64_t

from tenure._core.lease cimport LeaseWord
from tenure._core.vec cimport Vec
from tenure._raft.guards cimport GUARD_GRANT_ENDS, guard_on
from tenure._raft.types cimport Configuration, Entry, HardState, Message, ReadState, Snapshot

cdef enum ProgressState:
    PROBE = 0               # one append at a time: where the follower's log agrees is unknown
    REPLICATE = 1           # appends are streamed, bounded by the in-flight window
    SNAPSHOT = 2            # nothing is appended until the snapshot has been installed

cdef enum OnRemoval:
    # What a leader does after applying its own removal or demotion.
    REMOVAL_STAY = 0        # it keeps leading, without a lease or proposals, until another member takes over
    REMOVAL_STEP_DOWN = 1   # it follows at once; others may need its vote to learn that it was removed
    REMOVAL_HAND_OVER = 2   # it follows once a quorum knows, and names a successor

cdef struct Inflight:
    uint64_t last           # index of the last entry of an append in flight
    uint64_t bytes

cdef struct Reading:
    int64_t clock_ns        # 0 = none
    uint64_t needs          # the index or the instant that must be reached before the reading counts

cdef struct WaitingReadings:
    # Readings between these two are dropped. The oldest one stays, so that a steady stream of newer ones cannot starve it.
    Reading oldest
    Reading newest

cdef struct Progress:
    # What the leader knows of one member, itself included.
    uint64_t id
    uint64_t match          # highest index known to be durable there
    uint64_t next           # first index that the next append carries;  match < next
    uint64_t sent_commit    # highest commit index in flight or delivered
    uint64_t pending_snapshot
    uint8_t state           # ProgressState
    bint paused             # no append until a reply or a heartbeat's reply
    int64_t probed_ns       # while probed: when the append in flight was sent; 0 = there is none
    int64_t overtaken_ns    # when a later heartbeat was answered before it; 0 = not yet
    bint recent_active      # replied since the last check of the quorum
    bint is_learner
    uint64_t acked_round    # highest ReadIndex round confirmed in this term
    int32_t silent_ticks    # since the last reply
    int64_t lease_until_ns  # own clock: until then the member's promises bind it (lease rule 5); 0 = none
    # freshness.pyx
    int64_t acked_stamp_ns  # the latest stamp that the member answered in this term
    uint64_t instance       # the process whose clock readings follow
    WaitingReadings unconfirmed     # each needs proof that this member still led when the reading arrived
    int64_t fresh_ns        # as in Message
    uint64_t fresh_index
    # H10: base of the comparison of clock rates
    int64_t rate_stamp_ns
    int64_t rate_peer_ns
    int64_t rate_received_ns
    bint rate_refused
    # These fields describe the member, not this leadership, so they outlast the term.
    uint64_t word_term      # the last entry that it acknowledged to this process, compared like votes; 0 = none
    uint64_t word_index
    uint8_t refusal         # Refusal: what its last reply said
    bint is_hung            # it has reported that its state machine hangs, so another voter is a better successor
    uint8_t agreed          # founding: rounds left in which its last consent counts as fresh
    int64_t wall_ahead_ns   # its wall clock minus this member's clock, when it was heard (own clock); 0 = never
    int64_t wall_heard_ns
    int64_t time_ahead_ns   # the same of the group's time, as it knows it
    int64_t time_heard_ns
    # ring of appends in flight
    Vec[Inflight] window
    int32_t window_start
    int32_t window_count
    uint64_t window_bytes

cdef struct Given:
    # The grants to one member (granting.pyx). No change of role or term touches this; instants are by the own clock.
    uint64_t id
    uint64_t instance       # the process that has them
    int64_t until_ns        # commits wait for it until then; 0 = they do not
    uint64_t received       # what it has reported
    int64_t clock_ns        # its latest reading that a grant has answered; 0 = it is still catching up
    int64_t given_ns
    bint recalled
    uint64_t awaited_index  # a quorum has stored this, and it has not reported it; 0 = nothing waits for it
    int64_t awaited_ns
    int64_t late_ns         # by how much it delays a commit, on average
    int64_t pause_ns        # for which it was last refused grants
    int64_t paused_until_ns

cdef struct Holding:
    # This member's own grant (holding.pyx).
    LeaseWord* words[2]     # for readers in this process and in attached ones; null = none
    int64_t wanted_until_ns
    int64_t offered_ns      # as `Message.grant_ns` of the present leader
    bint is_asking          # the leader may be waiting for this member
    uint64_t reported
    int64_t asked_ns        # the latest reading that a report has carried
    int64_t cleared_ns      # ... when the word was last cleared

cdef struct PendingRead:
    uint64_t read_id
    uint64_t from_          # member that asked
    uint64_t index          # commit index at receipt
    uint64_t round          # confirmed by acknowledgements of this round or a later one; 0 = not asked yet
    bint confirmed          # waits only for this member to apply `index`

cdef struct Write:
    # A Ready that storage has not acknowledged yet.
    uint64_t number
    uint64_t term           # of the member when it was handed out; of a later term it acknowledges no entries
    uint64_t last           # acknowledges entries up to here, lowered when they are truncated
    uint64_t snapshot_index # acknowledges the installation of this snapshot; 0 = none
    int64_t promise_bound_ns

cdef struct SelfMessage:
    uint64_t number         # of the Ready that must be durable first
    uint64_t behind         # how many of that Ready's messages to peers were queued before it
    Message message

cdef struct Departed:
    # A member that a change of the configuration has dropped.
    uint64_t id
    uint64_t match
    bint told               # a last heartbeat has announced its removal
    int64_t lease_until_ns  # kept for the proof build alone (H18 off)
    uint64_t acked_round

cdef struct Vote:
    uint64_t id
    bint granted

cdef struct GroupTime:
    # See group_time.pyx.
    bint known
    int64_t ahead_ns        # the group's time minus this member's clock
    uint64_t term           # of the leader that told it last; 0 = none did
    int64_t heard_ns        # ... by this member's clock
    bint wall_known
    int64_t wall_ahead_ns   # this machine's wall clock minus this member's clock

cdef struct RaftConfig:
    uint64_t id
    int32_t election_ticks
    int32_t heartbeat_ticks
    bint check_quorum
    bint pre_vote
    bint has_turns          # see turns.pyx; off: as etcd/raft
    uint64_t group          # its number on the host
    bint async_storage      # committed entries are handed out only once durable here
    uint8_t on_removal      # OnRemoval
    bint commit_in_votes    # a refused vote says what is known to be committed
    bint leader_applies_first       # never announce a commit that the leader has not applied, even without leases
    bint found_by_all       # lease rules 9 to 11: how a group begins, and how a member comes back; off: as etcd/raft
    uint64_t nonce          # identifies this process, and the group if this process founds it; 0 = drawn from `seed`
    bint disable_change_validation  # changes of membership enter the log unchecked; switches leases off (H17)
    uint64_t max_message_bytes
    uint64_t max_entry_bytes    # of a command; one that is larger than a message travels alone; 0 = as max_message_bytes
    uint64_t max_committed_bytes
    int32_t max_inflight_messages
    uint64_t max_inflight_bytes
    uint64_t max_uncommitted_bytes
    int32_t max_pending_reads
    int64_t promise_ns      # D, asked of every peer; 0 = no leases, every read is a ReadIndex round
    int64_t grant_ns        # G, three heartbeats; 0 = this member gives no grants
    int64_t rate_numerator      # r, bound on the rate error of any member's clock, as a fraction
    int64_t rate_denominator
    int64_t granularity_ns  # g
    uint64_t seed
    uint64_t guards_off     # proof build only

cdef struct RaftLog:
    Vec[Entry] entries      # entries[i].index == offset + 1 + i
    uint64_t offset         # everything at or below it is in a snapshot
    uint64_t offset_term
    uint64_t committed
    uint64_t applying       # handed out in a Ready
    uint64_t applied
    uint64_t persisting     # handed out for writing
    uint64_t stable         # durable here
    Snapshot latest_snapshot        # what a member that is too far behind is sent; offset <= latest_snapshot.index
    Snapshot* pending_snapshot      # received, not yet handed out for installing
    uint64_t installing             # index of a snapshot handed out and not yet durable; 0 = none

cdef struct Raft:
    RaftConfig config
    int32_t failed          # Code; nothing but release is allowed when not OK
    int64_t now_ns          # reading handed in with the current input; 0 = the clock could not be read

    # durable
    uint64_t term
    uint64_t vote
    RaftLog log
    Configuration configuration     # the one at `configuration_index`
    uint64_t configuration_index    # of the change applied last, or of the snapshot that brought the configuration
    uint64_t change_handed          # index of the last change handed out to be applied

    uint64_t founders       # as in HardState
    uint64_t group_nonce
    uint64_t word_term
    uint64_t word_index

    # role
    uint8_t role
    uint64_t lead
    Vec[Progress] progress  # sorted by id, every member of the configuration
    Vec[Vote] votes         # in order of arrival, one a member
    Vec[Departed] departed  # as leader: dropped members that have not been told
    uint64_t leaving_index  # as leader that hands over: index of the change that removed it; 0 = none
    uint64_t leaving_round  # acknowledged by members that know this change to be committed; 0 = not started yet
    uint64_t pending_change_index   # as leader: no change may be proposed before everything up to here is applied
    uint64_t transferee
    bint transfer_sent      # TimeoutNow was queued in this term
    uint64_t delayed_release        # TimeoutNow came before a committed change was applied: its release_term
    uint64_t release_term   # of the own campaign, 0 = none
    int32_t election_elapsed
    int32_t heartbeat_elapsed
    int32_t election_timeout        # randomised, election_ticks <= x < 2 election_ticks
    uint64_t heard_leader   # of this term; unlike `lead`, it outlasts a pre-vote
    int64_t leader_silent_ticks     # since its last message
    int64_t campaign_at_ns  # a refused pre-vote said when to ask again; 0 = no
    uint64_t uncommitted_bytes
    uint64_t random

    # this member's promise (lease rules 2 and 4): fields of their own, no change of role, term or leader touches them
    int64_t promise_until_ns
    uint64_t promise_holder
    uint64_t promise_term
    int64_t promise_bound_ns
    int64_t promise_bound_durable_ns
    int64_t bound_shrink_at_ns      # the old, longer bound has passed then
    int64_t bound_shrink_to_ns
    int64_t restart_wait_ns         # started without a clock: the wait begins with the first reading

    GroupTime time          # outlives terms and roles

    # freshness.pyx; these outlive terms and roles, too
    int64_t fresh_ns        # own clock: everything that was committed before this reading is applied here; 0 = unknown
    WaitingReadings unapplied       # later readings; each needs an index to be applied

    # this member's lease, as leader
    LeaseWord* lease        # shared with readers; may be null
    uint64_t own_term_index # index of the empty entry that opened the term
    int64_t lease_generation
    Vec[LeaseWord*] dependents      # leases of others that rest on this leadership; one reference each
    bint lease_cleared      # for the rest of the term
    bint lease_suspended    # the state machine is behind `applied` for a while: no lease covers a read of it
    bint abstains           # its state machine hangs, so it does not stand for election
    bint lease_late_clear   # proof build, H19 off
    uint64_t told_commit    # highest commit index any message carried in this term
    uint64_t rate_alarms    # peers newly refused for their clock's rate, ever

    # grants
    Vec[Given] given
    bint is_stepping_down   # as soon as all grants have ended
    uint64_t grant_pauses   # members that were refused grants for delaying commits, ever
    Holding holding

    # ReadIndex
    uint64_t round          # the latest round of this term
    bint round_open         # its heartbeats have not left yet
    Vec[PendingRead] reads

    # output
    Vec[Message] messages
    Vec[Message] after_append
    Vec[SelfMessage] self_messages
    Vec[ReadState] read_states
    Vec[Write] writes
    uint64_t ready_number
    HardState told_hard
    uint64_t told_lead
    uint8_t told_role


cdef inline bint grant_stands(const Raft* r, const Given* g) noexcept nogil:
    """Without a clock, it must be assumed to stand."""
    return g.until_ns != 0 and (r.now_ns < g.until_ns or not guard_on(r.config.guards_off, GUARD_GRANT_ENDS))


cdef inline int64_t grants_remaining_ns(const Raft* r) noexcept nogil:
    """How long the grants that this member gave still bind it; 0 = none does."""
    cdef int64_t remaining_ns = 0
    cdef size_t i
    for i in range(r.given.size):
        remaining_ns = max(remaining_ns, r.given.data[i].until_ns - r.now_ns)
    return remaining_ns


cdef inline bint tells_applied_only(const Raft* r) noexcept nogil:
    return r.config.promise_ns != 0 or r.config.leader_applies_first
