"""The apply loop: it applies committed entries to the state machine, publishes the applied index, and answers the callers.

Those three steps always come in this order, so a client that has its answer reads a state at least as new.

The entry at a proposal's index decides its outcome. If that entry has the proposal's term, the proposal took effect;
otherwise it never will. A proposal is also lost once an entry of a later term commits at a lower index.

A compiled machine is applied here, on the host's loop thread. A machine in Python is applied by a thread of its own
(`python_machine.pyx`), whose results come back through `member_applied`.

Only the host's loop thread calls these functions, without the GIL.
"""

from libc.stdint cimport int32_t, int64_t, uint64_t
from libc.stdlib cimport calloc
from libc.string cimport memset

from tenure._core.blob cimport Blob, blob_release
from tenure._core.compiled cimport applied_publish, clock_monotonic_coarse_ns, clock_monotonic_ns, clock_now_ns
from tenure._core.evaluation cimport MAX_APPLY_BATCH, CommittedEntry
from tenure._host.group.compiled cimport (
    answer_reads, divergence_record, member_fail, member_record_lease_state, process_ready, publish_freshness,
    publish_gauges, queue_write_job,
)
from tenure._host.machines.compiled cimport (
    DECISION_SKIP, code_note_propose, python_dispatch, python_on_applied, skip_decision, skipping_step,
    skipping_undecided_index,
)
from tenure._host.state.compiled cimport (
    ENTRY_MEMORY_OVERHEAD_BYTES, OUTCOME_LOST, OUTCOME_NEWER, OUTCOME_OK, OUTCOME_SKIPPED, OUTCOME_UNKNOWN, Answer, ApplyResult,
    Member, PendingProposal, caller_answer, histogram_add, roster_apply_change,
)
from tenure._host.state.gauges cimport gauge_add, gauge_set
from tenure._host.workers.compiled cimport WriteJob, writer_has_capacity
from tenure._raft.compiled cimport (
    raft_applied, raft_apply_conf_change, raft_apply_conf_change_early, raft_has_ready, raft_last_index,
)
from tenure._raft.state cimport Raft
from tenure._raft.types cimport ENTRY_NORMAL, ERR_MEMORY, LEADER, OK, Entry, entry_bytes, is_change

cdef enum:
    MAX_WRITES_IN_FLIGHT = 1024        # the limit on one member's pending log writes
    ENTRIES_PER_CLOCK_READING = 64


# ---------------------------------------------------------------------------------------------------------- outcomes

cdef void fail_proposals_of_older_terms(Member* m, const Entry* entry) noexcept nogil:
    """Fail the proposals of older terms at indexes after `entry`, the first committed entry of its term.

    Terms never decrease along a log, so those proposals can never commit.
    """
    cdef size_t i, kept = m.proposals_head
    cdef PendingProposal pending
    m.applied_term = entry.term
    for i in range(m.proposals_head, m.proposals.size):
        pending = m.proposals.data[i]
        if pending.index > entry.index and pending.term < entry.term:
            caller_answer(&pending.caller, OUTCOME_LOST, 0, entry.term, m.raft.lead, NULL)
        else:
            m.proposals.data[kept] = pending
            kept += 1
    m.proposals.size = kept


cdef void resolve_proposals(Member* m, const Entry* entry, int32_t code, Blob* value) noexcept nogil:
    """Decide the outcomes of the proposals up to the applied `entry`. Takes ownership of `value`, the entry's result.

    The answer to the entry's own proposal waits in `m.answers` until the applied index is published.
    """
    cdef PendingProposal* pending
    cdef Answer answer
    while m.proposals_head < m.proposals.size and m.proposals.data[m.proposals_head].index <= entry.index:
        pending = &m.proposals.data[m.proposals_head]
        m.proposals_head += 1
        if pending.index == entry.index and pending.term == entry.term:
            answer.caller = pending.caller
            answer.began_ns = pending.began_ns
            answer.index = entry.index
            answer.term = entry.term
            answer.code = code
            answer.value = value
            value = NULL
            if not m.answers.push(answer):
                caller_answer(&answer.caller, OUTCOME_UNKNOWN, 0, entry.term, 0, answer.value)
        else:
            caller_answer(&pending.caller, OUTCOME_LOST, 0, entry.term, m.raft.lead, NULL)
    if entry.term != m.applied_term:
        fail_proposals_of_older_terms(m, entry)
    blob_release(value)
    if m.proposals_head == m.proposals.size:
        m.proposals.clear()
        m.proposals_head = 0
    elif m.proposals_head > 4096 and m.proposals_head * 2 > m.proposals.size:
        m.proposals.remove(0, m.proposals_head)
        m.proposals_head = 0


cdef void publish_and_answer(Member* m, uint64_t last, int64_t now_ns) noexcept nogil:
    cdef size_t i
    applied_publish(m.applied, last)
    raft_applied(m.raft, last, now_ns)
    divergence_record(m)
    # publish the member's status before answering, so that a caller that has its answer never reads an older status
    publish_gauges(m)
    cdef int64_t applied_ns = clock_now_ns() if m.answers.size else 0
    for i in range(m.answers.size):
        histogram_add(&m.history.write, applied_ns - m.answers.data[i].began_ns, 1)
        caller_answer(
            &m.answers.data[i].caller, m.answers.data[i].code, m.answers.data[i].index, m.answers.data[i].term,
            m.raft.lead, m.answers.data[i].value)
    m.answers.clear()
    answer_reads(m)


cdef void drop_applied_entries(Member* m) noexcept nogil:
    if m.apply_head == m.to_apply.size:
        m.to_apply.clear()
        m.apply_head = 0
    elif m.apply_head > 4096 and m.apply_head * 2 > m.to_apply.size:
        m.to_apply.remove(0, m.apply_head)
        m.apply_head = 0


cdef inline int32_t count_voters(const Raft* r) noexcept nogil:
    return r.configuration.voters_count + r.configuration.outgoing_count


cdef void persist_commit_index(Member* m, uint64_t applied) noexcept nogil:
    """Write the commit index, which is normally only piggybacked on other writes.

    Call this after voters are removed. Otherwise, after a restart, this member would still wait for their votes.
    """
    cdef WriteJob* job = <WriteJob*>calloc(1, sizeof(WriteJob))     # `number` stays 0, as the job belongs to no Ready
    if job == NULL:
        return
    job.has_hard_state = True
    job.hard = m.raft.reported_hard_state  # the entries up to its commit index are queued already
    if m.python.present:
        # see `queue_log_write` in member.pyx
        job.hard.commit = min(job.hard.commit, max(m.python.leader_applied_index, applied))
    queue_write_job(m, job)


cdef bint apply_membership_change(Member* m, const Entry* entry, int64_t now_ns, bint is_early=False) noexcept nogil:
    """Apply a committed change of membership. Returns False if the change has made this member fail.

    If the Raft core rejects the change, every member ignores it. The proposer still gets OUTCOME_OK.
    """
    cdef int32_t voters = count_voters(m.raft)
    cdef int code = (
        raft_apply_conf_change_early(m.raft, entry.index, now_ns) if is_early
        else raft_apply_conf_change(m.raft, entry, now_ns))
    if code == OK and m.group == 0:
        # record the peer addresses that the entry carries; an invalid address only makes that peer unreachable
        roster_apply_change(m.roster, entry)
    if m.raft.failed == OK and count_voters(m.raft) < voters:
        persist_commit_index(m, entry.index)
    return m.raft.failed == OK


cdef inline void finish_entry(Member* m, int32_t code, Blob* value) noexcept nogil:
    """Record the next entry as applied, with this result. Takes ownership of `value`."""
    cdef Entry* entry = &m.to_apply.data[m.apply_head]
    m.apply_head += 1
    m.unapplied_bytes -= entry_bytes(entry)
    m.snapshots.total_bytes += ENTRY_MEMORY_OVERHEAD_BYTES + entry_bytes(entry)
    resolve_proposals(m, entry, code, value)
    blob_release(entry.data)


# ------------------------------------------------------------------------------------------------- a compiled machine

cdef inline bint is_command(const Entry* entry) noexcept nogil:
    return entry.data != NULL and entry.kind == ENTRY_NORMAL


cdef size_t apply_batch(Member* m, int64_t deadline_ns) noexcept nogil:
    """Try to apply several committed commands in one call to the state machine. Returns how many were applied.

    After 0, the caller must apply the entries one by one, with `apply_entry`.
    """
    cdef CommittedEntry batch[MAX_APPLY_BATCH]
    cdef const Entry* waiting = &m.to_apply.data[m.apply_head]
    cdef size_t count = 0, limit = min(m.to_apply.size - m.apply_head, <size_t>MAX_APPLY_BATCH), i
    while count < limit and is_command(&waiting[count]):
        batch[count].index = waiting[count].index
        batch[count].bytes = waiting[count].data.bytes()
        batch[count].size = waiting[count].data.size
        count += 1
    count = m.machine.evaluation.apply_batch(m.machine.self, batch, count, deadline_ns)
    for i in range(count):
        m.snapshots.applied_bytes += batch[i].size
        finish_entry(m, OUTCOME_OK, NULL)
    return count


cdef inline int apply_entry(Member* m, int64_t now_ns) noexcept nogil:
    """Apply the next entry. Returns OK, or why the member must stop; the entry then counts as not applied."""
    cdef const Entry* entry = &m.to_apply.data[m.apply_head]
    cdef Blob* value = NULL
    if is_change(entry):
        if not apply_membership_change(m, entry, now_ns):
            return m.raft.failed
    elif is_command(entry):
        if not m.machine.apply(m.machine.self, entry.index, entry.term, entry.data.bytes(), entry.data.size, &value):
            blob_release(value)
            return ERR_MEMORY if can_decode(m, entry) else <int>OUTCOME_NEWER
        m.snapshots.applied_bytes += entry.data.size
    finish_entry(m, OUTCOME_OK, value)
    return OK


cdef inline bint can_decode(const Member* m, const Entry* entry) noexcept nogil:
    """Whether this version of tenure can decode the command. If not, a newer version has written the command."""
    return m.machine.evaluation == NULL or m.machine.evaluation.can_decode(
        m.machine.self, entry.data.bytes(), entry.data.size)


cdef inline bint is_past_deadline(int64_t deadline_ns, bint exactly) noexcept nogil:
    """Whether the deadline has passed. Reads the precise clock only if `exactly` is set.

    The cheap coarse clock is read every time, because one command may take as long as thousands of others.
    """
    return clock_monotonic_coarse_ns() > deadline_ns or (exactly and clock_monotonic_ns() > deadline_ns)


cdef inline bint may_begin_batch(const Member* m) noexcept nogil:
    return m.apply_head + 1 < m.to_apply.size and is_command(&m.to_apply.data[m.apply_head])


cdef bint apply_native(Member* m, int64_t now_ns, int64_t deadline_ns) noexcept nogil:
    """Apply committed entries until none is left or `deadline_ns` has passed. Returns whether any are left."""
    cdef bint takes_batches = m.machine.evaluation != NULL
    cdef size_t count = 0, batched
    cdef int code = OK
    while m.apply_head < m.to_apply.size:
        batched = 0
        if takes_batches and may_begin_batch(m):
            batched = apply_batch(m, deadline_ns)
            takes_batches = batched != 0
        if batched == 0:
            code = apply_entry(m, now_ns)
            if code != OK:
                break
        count += batched or 1
        if is_past_deadline(deadline_ns, takes_batches or count % ENTRIES_PER_CLOCK_READING == 0):
            break
    if count:
        finish_applying(m, count, now_ns)
    if code != OK:
        member_fail(m, m.raft.failed if m.raft.failed != OK else code, OUTCOME_UNKNOWN)
    return code == OK and m.apply_head < m.to_apply.size


cdef inline void finish_applying(Member* m, size_t count, int64_t now_ns) noexcept nogil:
    cdef uint64_t last = m.to_apply.data[m.apply_head - 1].index
    gauge_add(&m.gauges.applied_entries, count)
    drop_applied_entries(m)
    publish_and_answer(m, last, now_ns)


# ------------------------------------------------------------------------------------------------ a machine in Python

cdef int32_t entry_outcome(const Member* m, const Entry* entry, const ApplyResult* result) noexcept nogil:
    if entry.kind == ENTRY_NORMAL and m.python.skip_entries.size and skip_decision(m, entry.index) == DECISION_SKIP:
        return OUTCOME_SKIPPED
    return result.code


cdef void member_applied(Member* m, uint64_t index, ApplyResult* results, size_t count, int64_t now_ns) noexcept nogil:
    """Records that the Python thread has applied all entries up to `index`, and answers their callers. `results` has one
    result for each entry, in log order. Takes ownership of the results' values.
    """
    cdef Entry* entry
    cdef ApplyResult none
    cdef ApplyResult* result
    cdef size_t used = 0, i
    cdef uint64_t last = 0
    memset(&none, 0, sizeof(none))
    # Skip leading results whose entries were already answered. They can occur after a command has raised: the machine
    # then rolls back to a snapshot and replays earlier entries (`skipped_commands.pyx`).
    if m.apply_head < m.to_apply.size and m.to_apply.data[m.apply_head].index + count > index + 1:
        used = m.to_apply.data[m.apply_head].index + count - index - 1
    while m.apply_head < m.to_apply.size and m.to_apply.data[m.apply_head].index <= index:
        entry = &m.to_apply.data[m.apply_head]
        last = entry.index
        m.snapshots.applied_bytes += entry_bytes(entry)
        if is_change(entry):
            apply_membership_change(m, entry, now_ns)
        result = &results[used] if used < count else &none
        finish_entry(m, entry_outcome(m, entry, result), result.value)
        result.value = NULL
        used += 1
    for i in range(count):
        blob_release(results[i].value)
    if last != 0:
        gauge_add(&m.gauges.applied_entries, count)
        drop_applied_entries(m)
    python_on_applied(m, index, now_ns)
    if last != 0:
        publish_and_answer(m, last, now_ns)
    else:
        answer_reads(m)


cdef bint apply_held_up_changes(Member* m, int64_t now_ns) noexcept nogil:
    """Apply the changes of membership that a leader has applied, ahead of a machine that waits for a leader.

    Otherwise this member could not campaign, and there might never be a leader. Returns whether there were any changes.
    """
    cdef const Entry* entry
    cdef uint64_t last = min(m.python.leader_applied_index, m.raft.log.committed), index
    cdef bint is_changed = False
    if m.raft.role == LEADER:
        return False
    for index in range(max(m.python.searched_index, m.raft.log.applied, m.raft.log.offset) + 1, last + 1):
        m.python.searched_index = index
        entry = &m.raft.log.entries.data[index - m.raft.log.offset - 1]
        if is_change(entry):
            is_changed = True
            if not apply_membership_change(m, entry, now_ns, is_early=True):
                break
    return is_changed


cdef bint process_python_machine(Member* m, int64_t now_ns) noexcept nogil:
    cdef bint more = False
    cdef int code = OK
    if m.python.first_term == 0 and m.raft.lead != 0:
        gauge_set(&m.python.first_term, m.raft.term)
    if m.python.raised_index or m.python.skip_entries.size:
        code = skipping_step(m, now_ns, clock_monotonic_ns(), &more)
    if code == OK:
        code = python_dispatch(m)
    m.raft.undecided_index = skipping_undecided_index(m)
    if code != OK:
        member_fail(m, code, OUTCOME_UNKNOWN)
    elif m.raft.undecided_index:
        more = apply_held_up_changes(m, now_ns) or more
    return more


# ------------------------------------------------------------------------------------------------------------ a pass

cdef inline bint may_take_ready(const Member* m) noexcept nogil:
    """Whether the member is running, and the log writer has capacity for another Ready.

    While the disk is behind, entries accumulate in the Raft core. They become one write once the writer finishes a job.
    """
    return m.raft.failed == OK and m.writes_in_flight < MAX_WRITES_IN_FLIGHT and writer_has_capacity(m.writer)


cdef bint member_send_early(Member* m, int64_t now_ns) noexcept nogil:
    """Hands Raft's queued messages to the transport ahead of `member_process`, which must still be called. Sends nothing
    if there are entries to write or apply, or if the role or leader has changed. Returns whether the messages were sent.
    """
    cdef const Raft* r = m.raft
    if r.reported_role != r.role or r.reported_lead != r.lead:
        # The role or leader has changed since the last Ready. Taking a Ready now would announce the change to event
        # listeners long before the member's published status shows it.
        return False
    return (
        r.log.persisting >= raft_last_index(r) and r.log.applied >= r.log.committed and may_take_ready(m)
        and process_ready(m, now_ns))


cdef bint member_process(Member* m, int64_t now_ns, int64_t deadline_ns) noexcept nogil:
    """Handles each Ready (a batch of work from the Raft core), and applies entries until `deadline_ns`
    (CLOCK_MONOTONIC). Returns whether work is left.
    """
    cdef bint more = False
    if m.python.present:
        code_note_propose(m, now_ns)
    while may_take_ready(m) and raft_has_ready(m.raft):
        if not process_ready(m, now_ns):
            break
        if not m.python.present and apply_native(m, now_ns, deadline_ns):
            more = True
            break
    if m.raft.failed != OK:
        member_fail(m, m.raft.failed, OUTCOME_UNKNOWN)
        return False
    if m.python.present:
        more = process_python_machine(m, now_ns)
    elif m.apply_head < m.to_apply.size and not more:
        more = apply_native(m, now_ns, deadline_ns)
    if not m.stopped:
        publish_freshness(m, m.raft.fresh_ns)
    member_record_lease_state(m, now_ns)
    publish_gauges(m)
    answer_reads(m)
    return more
