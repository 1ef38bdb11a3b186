"""A command that makes a state machine raise is passed over by all members, or by none.

The leader applies first: nobody else hears that an entry is committed before the leader's machine has taken it
(`leader_applies_first`). So, where the leader's machine raises, nobody has applied that command, and the leader alone decides:
it proposes an entry that names the index, goes back to its last snapshot, and applies again what came before. Once that entry
is committed everybody passes over the command, also after a restart, for the entry stands in every log that has the command
and reaches beyond it:

    mark = an entry of the log that names an earlier index;  committed => nobody applies the command there

    passed >= index          =>  some leader's machine has taken the command, or the mark was committed before
    term(index) < first_term =>  one may have: the command is older than the first leader that this process has known

The first is known from every message of a leader, but not for long: a commit index is written only when something else is. So
what an earlier life of the group has left counts as taken, whether this member had it or got it since. Its caller may have been
answered, and to erase what was acknowledged is worse than to stop over a command that nobody had applied. A member that raises
at such an index asks the leader, by a ReadIndex, how far the log reaches that may hold the mark. If it holds none, the machine
here is not the one that took the command: it has diverged, and the member stops and says so. It decides nothing itself, also
when it comes to lead.

A leader that dies before its mark is committed leaves the decision to the next one, whose machine will raise as well. If that
does not, the machine is not deterministic; a mark that comes after all finds members that have applied the command: they go
back.
"""

from libc.stddef cimport size_t
from libc.stdint cimport int64_t, uint64_t

from tenure._core.blob cimport Blob, blob_release
from tenure._host.gauges cimport gauge_set
from tenure._host.member_state cimport OUTCOME_DIVERGED, OUTCOME_RAISED, Mark, Member
from tenure._host.python_machine cimport python_give_up, python_go_back
from tenure._host.skip_entries cimport DECISION_SKIP, has_skip_entry, skip_entry_encode, skip_decision
from tenure._raft.log cimport log_term
from tenure._raft.raft cimport raft_propose_host, raft_read_index
from tenure._raft.types cimport LEADER, OK

cdef enum:
    ASK_AGAIN_NS = 300000000    # a question that a leader took along


cdef int diverged(Member* m, uint64_t index) noexcept nogil:
    gauge_set(&m.gauges.diverged_index, index)
    gauge_set(&m.gauges.diverged_hash, 0)       # no states were compared, so there are no hashes
    gauge_set(&m.gauges.leader_hash, 0)
    return OUTCOME_DIVERGED


cdef int heed(Member* m, int64_t now_ns) noexcept nogil:
    """A mark was committed: was its command applied here before anybody knew?"""
    cdef Mark* mark
    cdef bint again = False
    cdef size_t i
    for i in range(m.python.marks.size):
        mark = &m.python.marks.data[i]
        if mark.heeded or mark.entry > m.raft.log.committed:
            continue
        mark.heeded = True
        # Not handed out yet; being waited for; or settled when that snapshot was taken, by the member that took it.
        if mark.index > m.python.handed or mark.index == m.python.raised or mark.index <= m.python.restore_index:
            continue
        if not m.python.dumps or mark.index <= m.snapshots.latest.index:
            return diverged(m, mark.index)
        again = True
    if again:
        python_go_back(m, now_ns)
    return OK


cdef bint ask(Member* m, int64_t now_ns, int64_t monotonic_ns) noexcept nogil:
    """How far does the log reach that may hold the mark? The answer comes into `asked_index`. True: a question was put."""
    if m.python.asked_ns != 0 and monotonic_ns - m.python.asked_ns < ASK_AGAIN_NS:
        return False
    m.python.asked_ns = monotonic_ns
    m.python.asked_id = m.next_read_id
    m.next_read_id += 1
    return raft_read_index(m.raft, m.python.asked_id, now_ns) == OK


cdef bint propose(Member* m, int64_t now_ns) noexcept nogil:
    """As the leader, once a term. True: there is something to send."""
    cdef Blob* payload
    cdef int code
    if m.python.proposed_term == m.raft.term:
        return False
    payload = skip_entry_encode(m.python.raised)
    if payload == NULL:
        return False            # tried again in the next pass
    code = raft_propose_host(m.raft, payload, now_ns)
    blob_release(payload)
    if code == OK:
        m.python.proposed_term = m.raft.term
    return code == OK


cdef void skipping_raised(Member* m, uint64_t index, int64_t now_ns) noexcept nogil:
    m.python.raised = index
    m.python.proposed_term = m.python.asked_id = m.python.asked_index = 0
    m.python.asked_ns = 0
    if index:
        gauge_set(&m.gauges.raised_index, index)
    if m.python.dumps:
        python_go_back(m, now_ns)
    else:
        python_give_up(m, now_ns)


cdef bint may_be_taken(const Member* m, uint64_t index) noexcept nogil:
    cdef uint64_t term
    return index <= max(m.python.passed, m.raft.log.applied) or not log_term(&m.raft.log, index, &term) or (
        term < m.python.first_term)


cdef int skipping_step(Member* m, int64_t now_ns, int64_t monotonic_ns, bint* more) noexcept nogil:
    cdef uint64_t index = m.python.raised
    cdef int code = heed(m, now_ns) if m.python.marks.size else <int>OK
    if code != OK or index == 0:
        return code
    if skip_decision(m, index) == DECISION_SKIP:
        m.python.raised = 0
        return <int>OK if m.python.dumps else <int>OUTCOME_RAISED
    if has_skip_entry(m, index):
        return OK               # it will be committed, or overwritten
    if not may_be_taken(m, index):
        more[0] = m.raft.role == LEADER and propose(m, now_ns)
    elif m.python.asked_index == 0:
        more[0] = ask(m, now_ns, monotonic_ns)
    elif m.python.asked_index <= m.raft.log.committed:
        return diverged(m, index)
    return OK
