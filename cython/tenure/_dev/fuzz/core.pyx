"""Target `core`: one member of a group of three voters and a learner, whose peers send anything that the codec accepts.

The input encodes a sequence of messages, ticks, requests and write acknowledgements. Message fields are relative to the
member's state, so short inputs reach deep states. A mask selects the fields that differ from a correct peer's.

At worst, a protocol violation may make the member fail (ERR_INVARIANT, ERR_LEADER_LACKS). Until then, these must hold:

    applied <= applying <= committed <= last;  stable <= persisting <= last;  term and commit never decrease
    a vote never changes within a term; entries and commits are emitted without gaps; only a leader has a lease
    every outgoing message round-trips through the codec

Thread-safe.
"""

from libc.stdint cimport INT64_MAX, INT64_MIN, UINT64_MAX, int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free, malloc
from libc.string cimport memcmp, memset

from tenure._core.blob cimport Blob, blob_new, blob_release
from tenure._core.compiled cimport LeaseWord, lease_expiry_ns, lease_new, lease_release
from tenure._core.vec cimport Vec
from tenure._net.compiled cimport CODEC_OK, PROTOCOL_VERSION_MAX, message_bytes, message_decode, message_encode
from tenure._raft.compiled cimport (
    founders_digest, raft_add_grant_word, raft_appended, raft_applied, raft_apply_conf_change, raft_campaign, raft_compact,
    raft_default_config, raft_forget_leader, raft_free, raft_has_ready, raft_idle_ticks, raft_last_index, raft_new,
    raft_propose, raft_read_index, raft_ready, raft_record_snapshot, raft_report_snapshot, raft_report_unreachable,
    raft_step, raft_step_down, raft_tick, raft_transfer, raft_want_grants,
)
from tenure._raft.state cimport Raft, RaftConfig
from tenure._raft.types cimport (
    ENTRY_FOUNDING, ENTRY_NORMAL, LEADER, MSG_APP, MSG_SNAP, OK, REFUSED_BEHIND, Configuration, Entry, HardState, Message,
    Ready, Snapshot, entries_release, is_change, message_release, ready_release,
)

cdef enum:
    SELF_ID = 1
    MESSAGE_TYPES = 12      # `fill_message` derives the two grant types from the last two
    MAX_CORE_STEPS = 400
    TICK_NS = 10_000_000
    NONCE = 77

cdef struct Member:
    Raft* raft
    LeaseWord* lease
    LeaseWord* grant
    int64_t now_ns
    uint64_t written_index      # the last index that a Ready gave to storage
    uint64_t dispatched_index   # the last index that a Ready gave to the state machine
    uint64_t ready_number
    HardState hard              # of the last Ready
    uint64_t read_id
    uint64_t committed          # after the last step


# ---- messages

cdef uint64_t value_near(uint64_t value, uint8_t byte) noexcept nogil:
    """Return a number near `value`, or an extreme value."""
    if byte == 255:
        return UINT64_MAX
    if byte == 254:
        return <uint64_t> INT64_MAX + 1
    if byte == 253:
        return 0
    return value + (byte & 31) - 8


cdef int64_t instant_from_byte(int64_t now_ns, uint8_t byte) noexcept nogil:
    if byte == 255:
        return INT64_MAX
    if byte == 254:
        return INT64_MIN
    if byte == 253:
        return 0
    if byte >= 128:
        return -<int64_t> byte
    return now_ns + (<int64_t> byte - 64) * (TICK_NS // 2)


cdef void make_configuration(Configuration* c, uint8_t shape) noexcept nogil:
    cdef int i
    memset(c, 0, sizeof(Configuration))
    c.voters_count = shape & 3
    for i in range(c.voters_count):
        c.voters[i] = <uint64_t> i + 1 + (shape >> 2 & 1)
    if shape & 8:
        c.outgoing_count = 2
        c.outgoing[0] = 1
        c.outgoing[1] = 3
    if shape & 16:
        c.learners_count = 1
        c.learners[0] = 4 if shape & 32 else 1
    if shape & 64:
        c.learners_next_count = 1
        c.learners_next[0] = 3
    c.auto_leave = shape & 128


cdef bint fill_entries(Message* m, Cursor* cursor) noexcept nogil:
    cdef uint8_t shape = read_u8(cursor), i
    cdef Entry entry
    for i in range(shape & 7):
        entry.index = m.index + 1 + i + (shape >> 7)
        entry.term = m.term - (1 if shape & 64 and i == 0 else 0)
        entry.kind = shape >> 3 & 3
        entry.data = NULL
        if entry.kind == ENTRY_FOUNDING and shape & 32:
            entry.kind = ENTRY_NORMAL   # its payload would be invalid
        if shape & 32:
            entry.data = blob_new(cursor.at, <uint32_t> min(bytes_left(cursor), <size_t> (i + 1) * 3))
        if not m.entries.push(entry):
            blob_release(entry.data)
            return False
    return True


cdef void fill_origin(const Raft* r, Message* message, uint8_t shape) noexcept nogil:
    """Fill in the sender's group and remembered acknowledgement. They are usually correct."""
    message.nonce = NONCE + (1 if shape & 7 == 0 else 0)
    message.to_voter = shape & 8
    message.refusal = shape >> 4 & 7 if message.reject and shape >> 4 & 7 <= REFUSED_BEHIND else 0
    message.founders = founders_digest(&r.configuration) + (shape >> 7)
    if shape & 3 == 3:
        message.acked_term = message.log_term
        message.acked_index = message.index + (shape >> 6)


cdef bint fill_message(const Member* m, Message* message, Cursor* cursor) noexcept nogil:
    cdef const Raft* r = m.raft
    cdef uint8_t kind = read_u8(cursor)
    cdef uint16_t odd = read_u16(cursor)
    cdef uint64_t last = raft_last_index(r)
    memset(message, 0, sizeof(Message))
    message.type = 1 + kind % MESSAGE_TYPES
    if message.type > MESSAGE_TYPES - 2 and odd & 32768:
        message.type += 2
    message.from_ = 2 + (kind >> 4) % 4
    message.to = SELF_ID
    message.term = value_near(r.term, read_u8(cursor)) if odd & 1 else r.term
    message.index = value_near(r.log.committed if odd & 2 else last, read_u8(cursor)) if odd & 6 else last
    message.log_term = value_near(r.term, read_u8(cursor)) if odd & 8 else (
        r.log.entries.data[r.log.entries.size - 1].term if r.log.entries.size else r.log.offset_term)
    message.commit = value_near(r.log.committed, read_u8(cursor)) if odd & 16 else r.log.committed
    message.reject = odd & 32
    message.reject_hint = value_near(last, read_u8(cursor)) if odd & 64 else 0
    message.round = value_near(r.round, read_u8(cursor)) if odd & 128 else r.round
    message.read_id = value_near(m.read_id, read_u8(cursor)) if odd & 256 else m.read_id
    message.release_term = value_near(r.term, read_u8(cursor)) if odd & 512 else 0
    message.stamp_ns = instant_from_byte(m.now_ns, read_u8(cursor)) if odd & 1024 else m.now_ns
    message.promise_ns = instant_from_byte(0, read_u8(cursor)) if odd & 2048 else r.config.promise_ns
    message.promised_ns = instant_from_byte(0, read_u8(cursor)) if odd & 4096 else r.config.promise_ns
    message.peer_clock_ns = instant_from_byte(m.now_ns, read_u8(cursor)) if odd & 8192 else m.now_ns
    message.remaining_ns = instant_from_byte(0, read_u8(cursor)) if odd & 16384 else 0
    message.grant_ns = message.promise_ns
    message.instance = NONCE + (odd >> 8 & 1)
    if r.config.found_by_all:
        fill_origin(r, message, read_u8(cursor))
    if message.type == MSG_SNAP:
        message.snapshot = <Snapshot*> calloc(1, sizeof(Snapshot))
        if message.snapshot == NULL:
            return False
        message.snapshot.index = message.index
        message.snapshot.term = message.log_term
        make_configuration(&message.snapshot.configuration, read_u8(cursor) if odd & 32768 else 3)
        return True
    return message.type != MSG_APP or fill_entries(message, cursor)


cdef const char* check_sent_messages(const Vec[Message]* messages) noexcept nogil:
    """Check that each message is addressed to a peer and round-trips."""
    cdef size_t i, size
    cdef char* encoded
    cdef char* again
    cdef Message decoded
    cdef const char* violation = NULL
    for i in range(messages.size):
        if messages.data[i].from_ != SELF_ID or messages.data[i].to == SELF_ID or messages.data[i].to == 0:
            return b"a message leaves under a wrong name, or for the member itself"
        size = message_bytes(&messages.data[i], PROTOCOL_VERSION_MAX)
        encoded = <char*> malloc(2 * size)
        if encoded == NULL:
            return NULL
        again = encoded + size
        if not message_encode(&messages.data[i], PROTOCOL_VERSION_MAX, encoded, size):
            violation = b"a message is encoded in another number of bytes than was measured"
        elif message_decode(encoded, size, PROTOCOL_VERSION_MAX, &decoded) != CODEC_OK:
            violation = b"a message that leaves does not decode"
        else:
            if not message_encode(&decoded, PROTOCOL_VERSION_MAX, again, size) or memcmp(encoded, again, size) != 0:
                violation = b"a message that leaves decodes to another"
            message_release(&decoded)
        free(encoded)
        if violation != NULL:
            return violation
    return NULL


# ---- the host's part

cdef const char* process_ready(Member* m, uint64_t* accepted) noexcept nogil:
    cdef Ready ready
    cdef const char* violation = NULL
    cdef size_t i
    memset(&ready, 0, sizeof(ready))
    if raft_ready(m.raft, &ready) != OK:
        ready_release(&ready)
        return NULL
    if ready.number <= m.ready_number:
        violation = b"the numbers of Readys do not rise"
    m.ready_number = ready.number
    if ready.hard.term < m.hard.term or ready.hard.commit < m.hard.commit:
        violation = b"a durable term or commit falls"
    elif ready.hard.term == m.hard.term and m.hard.vote != 0 and ready.hard.vote != m.hard.vote:
        violation = b"a vote is changed within its term"
    m.hard = ready.hard
    if ready.snapshot != NULL:
        m.written_index = m.dispatched_index = ready.snapshot.index
    for i in range(ready.entries.size):
        if ready.entries.data[i].index > m.written_index + 1 or (
                i > 0 and ready.entries.data[i].index != ready.entries.data[i - 1].index + 1):
            violation = b"entries are handed to storage with a gap"
        m.written_index = ready.entries.data[i].index
    for i in range(ready.committed.size):
        if ready.committed.data[i].index != m.dispatched_index + 1:
            violation = b"entries are handed to the state machine with a gap, or twice"
        m.dispatched_index = ready.committed.data[i].index
        if is_change(&ready.committed.data[i]):
            raft_apply_conf_change(m.raft, &ready.committed.data[i], m.now_ns)   # an unreadable change fails the member
    if ready.hard.commit > m.written_index:
        violation = b"more is committed than was ever written"
    accepted[0] += ready.committed.size
    if violation == NULL:
        violation = check_sent_messages(&ready.messages)
    if violation == NULL:
        violation = check_sent_messages(&ready.after_append)
    ready_release(&ready)
    return violation


cdef void make_host_request(Member* m, uint8_t what, Cursor* cursor) noexcept nogil:
    """Make a request as the host would. A refusal is a valid result."""
    cdef Raft* r = m.raft
    cdef Blob* payload
    cdef uint64_t first
    if what == 0:
        payload = blob_new(cursor.at, <uint32_t> min(bytes_left(cursor), <size_t> 20))
        if payload != NULL:
            raft_propose(r, &payload, 1, m.now_ns, &first)
            blob_release(payload)
    elif what == 1:
        m.read_id += 1
        raft_want_grants(r, 20 * TICK_NS, m.now_ns)
        raft_read_index(r, m.read_id, m.now_ns)
    elif what == 2:
        raft_campaign(r, m.now_ns)
    elif what == 3:
        raft_transfer(r, read_u8(cursor) % 6, m.now_ns)
    elif what == 4:
        raft_step_down(r, m.now_ns)
    elif what == 5:
        raft_forget_leader(r)
    elif what == 6:
        raft_report_unreachable(r, read_u8(cursor) % 6)
    elif what == 7:
        raft_report_snapshot(r, read_u8(cursor) % 6, read_u8(cursor) & 1, m.now_ns)
    elif what == 8:
        if raft_record_snapshot(r, r.log.applied, NULL) == OK:
            raft_compact(r, r.log.applied - min(<uint64_t> read_u8(cursor) % 4, r.log.applied))
    elif what == 9:
        m.now_ns += (<int64_t> read_u8(cursor)) * TICK_NS
    else:
        m.now_ns = instant_from_byte(m.now_ns, read_u8(cursor))


cdef const char* check_state(Member* m, uint64_t term_before) noexcept nogil:
    cdef const Raft* r = m.raft
    cdef uint64_t last = raft_last_index(r)
    if r.failed != OK:
        if lease_expiry_ns(m.lease) != 0:
            return b"a member that has failed holds a lease"
        return b""
    if not (r.log.applied <= r.log.applying <= r.log.committed <= last) and r.log.installing_index == 0 \
            and r.log.pending_snapshot == NULL:
        return b"applied <= applying <= committed <= last does not hold"
    if not (r.log.stable <= r.log.persisting <= last):
        return b"stable <= persisting <= last does not hold"
    if r.log.committed > last or r.log.committed < m.committed:
        return b"committed falls, or is above the last index"
    m.committed = r.log.committed
    if r.term < term_before:
        return b"the term falls"
    if r.role == LEADER and r.lead != SELF_ID:
        return b"a leader knows another leader"
    if r.role != LEADER and lease_expiry_ns(m.lease) != 0:
        return b"a member that does not lead holds a lease"
    if raft_idle_ticks(r) < 1:
        return b"a rest of less than one tick"
    return NULL


cdef bint start_member(Member* m, uint8_t shape, uint8_t entries) noexcept nogil:
    cdef RaftConfig config
    cdef HardState hard
    cdef Configuration configuration
    cdef Vec[Entry] log
    cdef Entry entry
    cdef uint64_t count
    memset(&hard, 0, sizeof(hard))
    memset(&log, 0, sizeof(log))
    memset(&entry, 0, sizeof(entry))
    raft_default_config(&config)
    config.id = SELF_ID
    config.election_ticks = 6
    config.heartbeat_ticks = 2
    config.max_inflight_messages = 3
    config.max_message_bytes = 60
    config.max_pending_reads = 4
    config.max_uncommitted_bytes = 200
    config.promise_ns = 0 if shape & 1 else 5 * TICK_NS
    config.grant_ns = 3 * TICK_NS
    config.pre_vote = shape & 2
    config.check_quorum = shape & 4 or config.promise_ns != 0
    config.async_storage = shape & 8
    config.found_by_all = config.campaigns_in_turns = shape & 32
    config.nonce = NONCE
    make_configuration(&configuration, 3)
    configuration.learners_count = 1
    configuration.learners[0] = 4
    if shape & 16:
        configuration.voters_count = 1          # single voter
    hard.term = entries & 3
    count = entries & 7 if hard.term else 0
    while log.size < count and log.push(entry):
        log.data[log.size - 1].index = log.size
        log.data[log.size - 1].term = hard.term
    hard.commit = min(<uint64_t> (entries >> 3 & 7), log.size)
    hard.group_nonce = NONCE if config.found_by_all and log.size else 0
    m.now_ns = <int64_t> 1000 * TICK_NS
    m.written_index = log.size
    m.committed = hard.commit
    m.hard = hard
    m.lease = lease_new()
    if m.lease != NULL:
        raft_new(&m.raft, &config, &hard, &configuration, NULL, &log, 0, m.lease, m.now_ns)
    m.grant = lease_new()
    if m.raft != NULL:
        raft_add_grant_word(m.raft, m.grant)
    entries_release(&log)
    return m.raft != NULL


cdef const char* run_core_steps(Member* m, Cursor* cursor, uint64_t* accepted) noexcept nogil:
    cdef Message message
    cdef const char* violation = NULL
    cdef uint8_t step
    cdef uint64_t term
    cdef int steps = 0
    while violation == NULL and bytes_left(cursor) and steps < MAX_CORE_STEPS:
        steps += 1
        term = m.raft.term
        step = read_u8(cursor)
        if step % 16 < 7:
            if fill_message(m, &message, cursor):
                raft_step(m.raft, &message, m.now_ns)
            message_release(&message)
        elif step % 16 < 10:
            m.now_ns += TICK_NS
            raft_tick(m.raft, m.now_ns)
        elif step % 16 == 10:
            raft_appended(m.raft, m.ready_number - min(m.ready_number, <uint64_t> (step >> 6)), m.now_ns)
        elif step % 16 == 11:
            raft_applied(m.raft, m.raft.log.applying, m.now_ns)
        elif step % 16 < 14:
            if raft_has_ready(m.raft):
                violation = process_ready(m, accepted)
        else:
            make_host_request(m, (step >> 4) % 11, cursor)
        if violation == NULL:
            violation = check_state(m, term)
    if violation != NULL and violation[0] == 0:
        return NULL             # the member has failed, which is allowed
    return violation


cdef const char* fuzz_core(const char* data, size_t size, uint64_t* accepted) noexcept nogil:
    cdef Member m
    cdef Cursor cursor
    cdef const char* violation = NULL
    cdef uint8_t shape
    memset(&m, 0, sizeof(m))
    cursor.at = data
    cursor.end = data + size
    shape = read_u8(&cursor)
    if start_member(&m, shape, read_u8(&cursor)):
        violation = run_core_steps(&m, &cursor, accepted)
    raft_free(m.raft)
    lease_release(m.lease)
    lease_release(m.grant)
    return violation
