"""Submissions: the requests that other threads make to a host's loop.

The comment of each kind names the fields of `Submission` that the kind uses, or its answer. A *grant* is the leader's
permission for a follower to read locally. A Python state machine begins a new *generation* whenever it restores a snapshot
(`python_machine.pyx`).
"""

from libc.stdint cimport int32_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.lease cimport LeaseWord
from tenure._host.host_state cimport Host
from tenure._host.member cimport Applied
from tenure._host.python_machine cimport Pieces
from tenure._host.waiter cimport Waiter
from tenure._net.tls cimport TlsContext

cdef enum SubmissionKind:
    SUBMIT_PROPOSE = 1
    SUBMIT_READ = 2
    SUBMIT_TRANSFER = 3         # argument: the member that is to become leader
    SUBMIT_STEP_DOWN = 4
    SUBMIT_CAMPAIGN = 5
    SUBMIT_APPLIED = 6          # argument: the last index that a Python state machine has applied; see `results`
    # payload: a change of membership; argument: 2 x the index of the configuration that the change was checked against,
    # plus 1 if the change must not use joint consensus
    SUBMIT_CHANGE = 8
    SUBMIT_MEMBERS = 9          # answered with `member_members`
    SUBMIT_SNAPSHOT = 10        # answered with the index that the snapshot being taken, or the last one, covers
    SUBMIT_FAIL = 7             # argument: code; a state machine in Python, or its thread, cannot continue
    SUBMIT_ADD_DEPENDENT = 11   # lease: a word to invalidate together with this member's lease; answered once registered
    SUBMIT_DROP_DEPENDENT = 12
    SUBMIT_MEMBERSHIP_STATUS = 15        # answered with `peer_info_report`
    SUBMIT_ASSIGN = 16          # payload: an Assignment (`peers/peer_info.pxd`); argument: the peer to send it to
    # payload: an address; argument: the expected member id. Asks the host at that address for its identity
    SUBMIT_MEET = 17
    # like SUBMIT_PROPOSE, but forwarded to the leader; answered once the command is applied here
    SUBMIT_DELIVER = 13
    SUBMIT_PEERS = 21           # answered with `links_peers`
    SUBMIT_CREDENTIALS = 20     # replaces the TLS contexts with `members_tls` and `clients_tls`
    SUBMIT_RELEASE_GRANT = 22   # release this follower's grant, and ask for none until the next quorum read
    SUBMIT_RAISED = 31          # argument: the index at which a Python machine raised; 0: at one of several commands
    SUBMIT_DUMPED = 32          # argument: index; `dump` is the state at that index; null: the snapshot failed
    SUBMIT_HASHED = 33          # argument: index; `hash` is the state's hash at that index

cdef struct Submission:
    int32_t kind
    uint32_t group
    uint64_t argument
    Blob* payload
    # For a report from a Python state machine. The loop ignores a report whose `generation` is not the current one.
    uint32_t generation
    Applied* results
    size_t results_count
    Pieces* dump
    uint64_t hash
    LeaseWord* lease            # an owned reference
    Waiter* waiter
    TlsContext* members_tls     # an owned reference, like `clients_tls`; null: none
    TlsContext* clients_tls


# Queues a submission, from any thread. Returns False if the queue is full or closed; the caller then keeps ownership.
cdef bint host_submit(Host* host, Submission* submission) noexcept nogil
cdef void submission_free(Submission* submission) noexcept nogil
# Handles up to MAX_SUBMISSIONS queued submissions. Returns how many.
cdef size_t take_submissions(Host* host) noexcept nogil
