# Submissions: the requests that other threads make to a host's loop.
#
# The comment on each kind describes the `Submission` fields that it uses, or its answer.

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.compiled cimport LeaseWord, PushResult
from tenure._host.machines.compiled cimport DumpChunks
from tenure._host.state.compiled cimport ApplyResult, Waiter
from tenure._net.compiled cimport TlsContext

cdef enum SubmissionKind:
    SUBMIT_PROPOSE = 1
    SUBMIT_READ = 2
    SUBMIT_TRANSFER = 3         # argument: the member that is to become leader
    SUBMIT_STEP_DOWN = 4
    SUBMIT_CAMPAIGN = 5
    SUBMIT_APPLIED = 6          # argument: the last index that a Python state machine has applied; see `results`
    # payload: a change of membership. argument: bit 0 is set if the change must not use joint consensus; the higher
    # bits hold the index of the configuration that the change was checked against
    SUBMIT_CONF_CHANGE = 8
    SUBMIT_MEMBERS = 9          # answered with the configuration and the members' addresses (`member_encode_membership`)
    SUBMIT_SNAPSHOT = 10        # asks for a snapshot; answered at once with the index that it will cover
    # stops the member because its Python state machine, or that machine's thread, cannot continue; argument: the error
    # code
    SUBMIT_FAIL = 7
    SUBMIT_ADD_DEPENDENT = 11   # registers `lease`, which Raft then invalidates together with this member's lease
    SUBMIT_DROP_DEPENDENT = 12
    # answered with the latest diagnosis of this host's membership, such as why it waits (`peer_info_report`)
    SUBMIT_MEMBERSHIP_STATUS = 15
    # assigns a member id to a peer. payload: an IdAssignment (`peers/peer_info.pxd`); argument: the peer to send it to
    SUBMIT_ASSIGN_ID = 16
    # asks the host at an address for its identity. payload: the address; argument: the expected member id
    SUBMIT_PROBE = 17
    # like SUBMIT_PROPOSE, but forwarded to the leader; answered once the command is applied here
    SUBMIT_DELIVER = 13
    SUBMIT_PEERS = 21           # answered with the state of each peer's connection (`links_encode_peers`)
    SUBMIT_CREDENTIALS = 20     # replaces the TLS contexts with `members_tls` and `clients_tls`
    SUBMIT_RELEASE_GRANT = 22   # gives up this follower's permission to read locally, until the next quorum read
    SUBMIT_CUT_OFF = 29         # for tests. argument: 1 cuts this host off from its peers, and 0 reconnects it
    # a Python state machine raised an exception. argument: the index of the command that raised, or 0 if it may have
    # been any command of a batch
    SUBMIT_RAISED = 31
    SUBMIT_DUMPED = 32          # `dump`: a Python machine's state at index `argument`; null if the snapshot failed
    SUBMIT_HASHED = 33          # `hash`: the hash of a Python machine's state at index `argument`
    # Whether the dump at index `argument` can be loaded. Accepted regardless of `generation`.
    SUBMIT_CHECKED = 34
    SUBMIT_MESSAGE = 35         # `payload`: a message for the Python machine of the member `argument`
    SUBMIT_REPLACED = 36        # a Python machine has adopted another member's state, which no snapshot has yet

cdef enum MachineFlag:
    FROM_ENVIRONMENT = 1        # SUBMIT_RAISED: see `PythonMachine.is_from_environment`
    DUMP_AFTER_ROLLBACK = 2     # SUBMIT_RAISED
    AWAITS_CHECK = 4            # SUBMIT_DUMPED: a SUBMIT_CHECKED follows
    PASSED_CHECK = 8            # SUBMIT_CHECKED

cdef struct Submission:
    int32_t kind
    uint32_t group
    uint64_t argument
    Blob* payload
    # The fields from here to `hash` are set by a Python state machine's thread. The loop ignores that thread's results
    # if `generation` is not the current one, which means that the restore of a snapshot has begun since.
    uint32_t generation
    uint32_t flags              # of `MachineFlag`
    int64_t cooldown_ns         # see `snapshots_on_dump_checked`
    ApplyResult* results
    size_t results_count
    DumpChunks* dump
    uint64_t hash
    LeaseWord* lease            # for SUBMIT_ADD_DEPENDENT and SUBMIT_DROP_DEPENDENT; an owned reference
    Waiter* waiter
    # for SUBMIT_CREDENTIALS, like `clients_tls`: an owned reference, or null to keep the current context
    TlsContext* members_tls
    TlsContext* clients_tls


# Queues a submission, from any thread. Returns False if the queue is full or the host is closed; the caller then keeps
# ownership.
cdef bint host_submit(Host* host, Submission* submission) noexcept nogil
# Like `host_submit`, but leaves it to the caller to wake the loop.
cdef bint host_enqueue(Host* host, Submission* submission) noexcept nogil
# Queues a Python state machine's report. Accepted even after `close`, until the loop exits, because pending calls need it.
cdef PushResult host_submit_report(Host* host, Submission* submission) noexcept nogil
cdef void submission_free(Submission* submission) noexcept nogil
