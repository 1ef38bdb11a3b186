"""Keeps the table of polled prefixes, parks polls, and builds their replies."""

from libc.stdint cimport INT64_MAX, UINT64_MAX, int32_t, int64_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free, malloc
from libc.string cimport memcmp, memcpy, memset
from libcpp.atomic cimport memory_order_relaxed

from tenure._core.vec cimport Vec
from tenure._raft.types cimport ERR_MEMORY
from tenure._redis.commands.compiled cimport PAGE_BYTES, reply_change
from tenure._redis.compiled cimport Call, insert_array_header, reply_error, reply_integer
from tenure._redis.connections.state.compiled cimport OP_REPLY_READY, Front, Op, OpChain, chain_add, count_abandoned
from tenure._store.compiled cimport find_journal
from tenure._store.state.compiled cimport WatchProbe, remove_watch_probe
from tenure._store.tree.compiled cimport Key, key_compare
from tenure._store.views.compiled cimport (
    ALL_CHANGES, JOURNAL_END, JOURNAL_NO_MEMORY, JOURNAL_OK, JOURNAL_UNAVAILABLE, JOURNAL_WORDS, JournalCode, KeyChange,
    Watch, watch_next, watch_release,
)

cdef enum:
    MAX_TOTAL_PREFIXES = 1 << 17          # the limit on prefixes across all clients
    PREFIX_RETENTION_NS = 15_000_000_000  # how long a prefix stays after its last poll
    SWEEP_INTERVAL_NS = 5_000_000_000
    # A poll ends once the journal has grown by this much. That gives its client a recent position, which is also valid for
    # other prefixes and on other members.
    REFRESH_JOURNAL_WORDS = JOURNAL_WORDS // 4

cdef struct PolledPrefix:
    Key key                     # its bytes follow the struct
    uint64_t touched_version    # no key with this prefix has changed after this version
    int64_t expiry_ns           # when the prefix expires; later than the deadline of every poll that uses it

cdef struct ParkedPoll:
    Op* op
    PolledPrefix** prefixes     # one per argument of the op
    uint64_t refresh_at         # the poll ends when the journal reaches this position

cdef struct PollTable:
    Vec[PolledPrefix*] prefixes      # sorted by key
    Vec[ParkedPoll] parked
    Watch watch                      # follows the changes of all keys
    bint has_touched_prefix          # a prefix was touched since the parked polls were checked
    uint64_t untouched_version       # no prefix of a parked poll was touched up to this version
    uint64_t refresh_at              # `refresh_at` of the oldest parked poll
    uint64_t last_snapshot_progress  # `snapshot_progress` at the last step
    int64_t sweep_due_ns


cdef inline uint64_t newest_version(const Front* f) noexcept nogil:
    return find_journal(f.store).version.load(memory_order_relaxed)     # relaxed: this thread stores it


cdef inline uint64_t journal_end(const Front* f) noexcept nogil:
    return find_journal(f.store).newest.load(memory_order_relaxed)      # relaxed: as above


cdef inline uint64_t snapshot_progress(const Front* f) noexcept nogil:
    """A number that changes when the member begins a snapshot, and when it has a new one."""
    return 2 * f.member.snapshots.latest.index + f.member.snapshots.running


cdef inline bint polls_must_end(const Front* f) noexcept nogil:
    """Whether this member will apply no more changes, so that its clients must ask another member."""
    return f.is_ending or f.member.stopped


cdef inline bint begins_with(Key key, Key prefix) noexcept nogil:
    return prefix.size <= key.size and (prefix.size == 0 or memcmp(key.bytes, prefix.bytes, prefix.size) == 0)


# ---- the table

cdef size_t prefix_upper_bound(const PollTable* p, Key key) noexcept nogil:
    """The number of prefixes that are not greater than `key`."""
    cdef size_t low = 0, high = p.prefixes.size, middle
    while low < high:
        middle = (low + high) // 2
        if key_compare(p.prefixes.data[middle].key, key) <= 0:
            low = middle + 1
        else:
            high = middle
    return low


cdef PolledPrefix* find_prefix(const PollTable* p, Key key) noexcept nogil:
    cdef size_t at = prefix_upper_bound(p, key)
    return p.prefixes.data[at - 1] if at and key_compare(p.prefixes.data[at - 1].key, key) == 0 else NULL


cdef PolledPrefix* find_or_add_prefix(PollTable* p, Key key, int64_t until_ns) noexcept nogil:
    """Find or add a prefix, and keep it at least until `until_ns`. Returns null if the table is full or memory runs out."""
    cdef PolledPrefix* prefix = find_prefix(p, key)
    if prefix == NULL:
        prefix = <PolledPrefix*>calloc(1, sizeof(PolledPrefix) + key.size) if p.prefixes.size < MAX_TOTAL_PREFIXES else NULL
        if prefix == NULL:
            return NULL
        memcpy(prefix + 1, key.bytes, key.size)
        prefix.key.bytes = <const char*>(prefix + 1)
        prefix.key.size = key.size
        prefix.touched_version = p.watch.version
        if not p.prefixes.insert(prefix_upper_bound(p, key), prefix):
            free(prefix)
            return NULL
    prefix.expiry_ns = max(prefix.expiry_ns, until_ns)
    return prefix


cdef void drop_expired_prefixes(PollTable* p, int64_t now_ns) noexcept nogil:
    cdef size_t i, kept = 0
    for i in range(p.prefixes.size):
        if p.prefixes.data[i].expiry_ns <= now_ns:
            free(p.prefixes.data[i])
        else:
            p.prefixes.data[kept] = p.prefixes.data[i]
            kept += 1
    p.prefixes.size = kept


cdef PolledPrefix* longest_prefix_of(const PollTable* p, Key key) noexcept nogil:
    """Return the longest prefix of `key` in the table, or null.

    Each step shortens the key to what it shares with its predecessor in the table.
    """
    cdef size_t at = prefix_upper_bound(p, key)
    cdef PolledPrefix* prefix
    cdef uint32_t shared
    while at:
        prefix = p.prefixes.data[at - 1]
        shared = 0
        while shared < min(prefix.key.size, key.size) and prefix.key.bytes[shared] == key.bytes[shared]:
            shared += 1
        if shared == prefix.key.size:
            return prefix
        key.size = shared
        at = prefix_upper_bound(p, key)
    return NULL


cdef bint is_polled(void* table, Key key) noexcept nogil:
    return longest_prefix_of(<const PollTable*>table, key) != NULL


cdef void touch_key(PollTable* p, Key key, uint64_t version) noexcept nogil:
    """Mark every prefix of `key` in the table as touched."""
    cdef PolledPrefix* prefix = longest_prefix_of(p, key)
    while prefix != NULL:
        prefix.touched_version = version
        p.has_touched_prefix = True
        prefix = longest_prefix_of(p, Key(key.bytes, prefix.key.size - 1)) if prefix.key.size else NULL


# ---- records that do not name their keys: summaries of large writes, flushes, and those that were overwritten

cdef bint skip_record(Watch* w, Watch* before) noexcept nogil:
    """Skip a record for which the watch returned JOURNAL_UNAVAILABLE, and save the earlier position in `before`.

    Returns False if the record may concern every key. The caller releases `before`.
    """
    cdef JournalCode code
    before[0] = w[0]
    memset(&before.record, 0, sizeof(before.record))
    memset(&before.changes, 0, sizeof(before.changes))
    w.end.bytes = b""                   # an empty range
    code = watch_next(w)
    w.end.bytes = NULL
    return code == JOURNAL_OK


cdef bint may_touch_prefix(Watch* before, Key prefix) noexcept nogil:
    """Whether the record that follows `before` may have changed a key with this prefix."""
    cdef char end[MAX_PREFIX_BYTES]
    cdef Watch w = before[0]
    cdef JournalCode code
    w.first = w.end = prefix
    while w.end.size and <unsigned char>prefix.bytes[w.end.size - 1] == 0xFF:
        w.end.size -= 1
    w.end.bytes = NULL
    if w.end.size:
        memcpy(end, prefix.bytes, w.end.size)
        end[w.end.size - 1] = <char>(<unsigned char>end[w.end.size - 1] + 1)
        w.end.bytes = end
    code = watch_next(&w)
    before.record = w.record            # reuse these buffers for the next prefix
    before.changes = w.changes
    return code != JOURNAL_OK or w.changes.size != 0


# ---- following the journal

cdef void reset_watch_position(Watch* w, const Front* f, uint64_t version, uint64_t number) noexcept nogil:
    w.journal = find_journal(f.store)
    w.first.bytes = b""
    w.version = version
    w.changes_seen = number
    w.has_position = False


cdef void touch_for_keyless_record(Front* f, PollTable* p) noexcept nogil:
    cdef Watch before
    cdef bint is_summary = skip_record(&p.watch, &before)
    cdef size_t i
    if not is_summary:
        reset_watch_position(&p.watch, f, newest_version(f), ALL_CHANGES)
    for i in range(p.prefixes.size):
        if not is_summary or may_touch_prefix(&before, p.prefixes.data[i].key):
            p.prefixes.data[i].touched_version = p.watch.version
            p.has_touched_prefix = True
    watch_release(&before)


cdef void follow_journal(Front* f, PollTable* p) noexcept nogil:
    cdef uint64_t newest = newest_version(f)
    cdef JournalCode code = JOURNAL_OK
    cdef size_t i
    if p.prefixes.size == 0:
        reset_watch_position(&p.watch, f, newest, ALL_CHANGES)
    while p.watch.version < newest and code != JOURNAL_END:
        if not p.has_touched_prefix:
            p.untouched_version = p.watch.version
        code = watch_next(&p.watch)
        if code == JOURNAL_OK:
            for i in range(p.watch.changes.size):
                touch_key(p, p.watch.changes.data[i].key, p.watch.changes.data[i].version)
        elif code != JOURNAL_END:
            touch_for_keyless_record(f, p)


# ---- one poll

cdef inline void advance_poll_position(Op* op, uint64_t version) noexcept nogil:
    if version >= op.version:
        op.version = version
        op.change_number = ALL_CHANGES


cdef inline bint is_untouched(const PolledPrefix* prefix, const Op* op) noexcept nogil:
    return (
        prefix != NULL
        and (prefix.touched_version < op.version
             or (prefix.touched_version == op.version and op.change_number == ALL_CHANGES)))


cdef bint skip_if_untouched(const PollTable* p, Op* op) noexcept nogil:
    """Move the poll's position to the newest version, if none of its prefixes was touched since. Returns whether it did."""
    cdef uint32_t i
    for i in range(op.argument_count):
        if p == NULL or not is_untouched(find_prefix(p, (<const Key*>op.request)[i]), op):
            return False
    advance_poll_position(op, p.watch.version)
    return True


cdef bint has_polled_prefix(const Op* op, Key key) noexcept nogil:
    """Whether the key begins with one of the poll's prefixes. These are sorted, and none begins with another."""
    cdef const Key* prefixes = <const Key*>op.request
    cdef uint32_t low = 0, high = op.argument_count, middle
    while low < high:
        middle = (low + high) // 2
        if key_compare(prefixes[middle], key) <= 0:
            low = middle + 1
        else:
            high = middle
    return low != 0 and begins_with(key, prefixes[low - 1])


cdef JournalCode skip_keyless_record(const Op* op, Watch* w) noexcept nogil:
    cdef Watch before
    cdef bint passes = skip_record(w, &before)
    cdef uint32_t i
    for i in range(op.argument_count):
        passes = passes and not may_touch_prefix(&before, (<const Key*>op.request)[i])
    watch_release(&before)
    return JOURNAL_OK if passes else JOURNAL_UNAVAILABLE


cdef void init_poll_call(Call* c, Front* f, Op* op) noexcept nogil:
    memset(c, 0, sizeof(Call))
    c.store = f.store
    c.base = f.store.versions.base
    c.protocol = 3
    c.reply = &op.reply


cdef JournalCode collect_changes(Front* f, Op* op) noexcept nogil:
    """Add the next changes to the reply, and advance the position. Returns JOURNAL_OK if the page is full."""
    cdef JournalCode code = JOURNAL_OK
    cdef const KeyChange* one
    cdef size_t i
    cdef int added
    cdef Watch w
    cdef Call c
    if skip_if_untouched(<const PollTable*>f.polls, op):
        return JOURNAL_END
    init_poll_call(&c, f, op)
    memset(&w, 0, sizeof(w))
    reset_watch_position(&w, f, op.version, op.change_number)
    while code == JOURNAL_OK and op.reply.size <= PAGE_BYTES:
        code = watch_next(&w)
        if code == JOURNAL_UNAVAILABLE:
            code = skip_keyless_record(op, &w)
        if code != JOURNAL_OK:
            break
        op.version, op.change_number = w.version, w.changes_seen
        for i in range(w.changes.size):
            one = &w.changes.data[i]
            added = reply_change(&c, w.journal, one) if has_polled_prefix(op, one.key) else 0
            if added < 0:
                op.version, op.change_number, code = one.version, one.number - 1, JOURNAL_UNAVAILABLE
                break
            op.match_count += added
            if op.reply.size > PAGE_BYTES:
                op.version, op.change_number = one.version, one.number
                break
    watch_release(&w)
    if c.out_of_memory:
        op.code = ERR_MEMORY
    return code


cdef bint poll_park(Front* f, Op* op) noexcept nogil:
    """Parks a poll. Returns False if the poll must be answered now instead."""
    cdef int64_t until_ns = f.pass_ns + op.deadline_ns
    cdef bint has_capacity
    cdef ParkedPoll parked
    cdef uint32_t i
    cdef PollTable* p
    if f.polls == NULL:
        f.polls = calloc(1, sizeof(PollTable))
        if f.polls != NULL and not f.store.head.watch_probes.push(WatchProbe(f.polls, is_polled)):
            polls_release(f)
    p = <PollTable*>f.polls
    if p == NULL:
        return False
    if p.parked.size == 0:
        p.last_snapshot_progress = snapshot_progress(f)
    follow_journal(f, p)
    parked.op = op
    parked.refresh_at = journal_end(f) + REFRESH_JOURNAL_WORDS
    parked.prefixes = <PolledPrefix**>malloc(op.argument_count * sizeof(PolledPrefix*))
    has_capacity = parked.prefixes != NULL
    for i in range(op.argument_count):
        if has_capacity:
            parked.prefixes[i] = find_or_add_prefix(p, (<const Key*>op.request)[i], until_ns + PREFIX_RETENTION_NS)
            has_capacity = parked.prefixes[i] != NULL
    if not has_capacity:
        op.code = ERR_MEMORY
    elif (op.version <= p.watch.version and collect_changes(f, op) == JOURNAL_END and op.match_count == 0
            and until_ns > f.pass_ns):
        if skip_if_untouched(p, op) and not count_abandoned(&op.abandoned) and p.parked.push(parked):
            op.deadline_ns = until_ns
            f.polls_due_ns = min(f.polls_due_ns, until_ns) if p.parked.size > 1 else until_ns
            p.refresh_at = p.parked.data[0].refresh_at
            return True
    free(parked.prefixes)
    return False


cdef bint has_changes(const ParkedPoll* parked) noexcept nogil:
    cdef uint32_t i
    for i in range(parked.op.argument_count):
        if not is_untouched(parked.prefixes[i], parked.op):
            return True
    return False


cdef void end_ready_polls(Front* f, PollTable* p, OpChain* ended) noexcept nogil:
    cdef size_t i, kept = 0
    cdef ParkedPoll one
    cdef bint is_gone
    f.polls_due_ns = INT64_MAX
    for i in range(p.parked.size):
        one = p.parked.data[i]
        is_gone = polls_must_end(f) or count_abandoned(&one.op.abandoned)
        if not is_gone and p.has_touched_prefix and has_changes(&one):
            advance_poll_position(one.op, p.untouched_version)
            collect_changes(f, one.op)          # collect now, since the journal may advance during the fence
        elif not is_gone and one.op.deadline_ns > f.pass_ns and one.refresh_at > journal_end(f):
            f.polls_due_ns = min(f.polls_due_ns, one.op.deadline_ns)
            p.parked.data[kept] = one
            kept += 1
            continue
        elif not is_gone:
            advance_poll_position(one.op, p.watch.version)
        free(one.prefixes)
        chain_add(ended, one.op)
    p.parked.size = kept
    p.refresh_at = p.parked.data[0].refresh_at if kept else UINT64_MAX
    p.has_touched_prefix = False


cdef void refresh_after_snapshot(Front* f, PollTable* p) noexcept nogil:
    """After a restart, the journal begins at the newest snapshot. So end all polls, which gives their clients new cursors."""
    cdef size_t i
    p.last_snapshot_progress = snapshot_progress(f)
    for i in range(p.parked.size):
        p.parked.data[i].refresh_at = p.refresh_at = 0


cdef void polls_step(Front* f, bint abandoned, OpChain* ended) noexcept nogil:
    """Reads the journal's new records, and moves the polls that have finished waiting into `ended`. `abandoned` says
    that a client has cancelled an op.
    """
    cdef PollTable* p = <PollTable*>f.polls
    follow_journal(f, p)
    if p.last_snapshot_progress != snapshot_progress(f):
        refresh_after_snapshot(f, p)
    if p.has_touched_prefix or abandoned or polls_must_end(f) or f.polls_due_ns <= f.pass_ns or p.refresh_at <= journal_end(f):
        end_ready_polls(f, p, ended)
    if p.sweep_due_ns <= f.pass_ns:
        p.sweep_due_ns = f.pass_ns + SWEEP_INTERVAL_NS
        drop_expired_prefixes(p, f.pass_ns)
    if p.prefixes.size == 0:
        polls_release(f)


cdef int32_t poll_finish(Front* f, Op* op) noexcept nogil:
    """After the fence: completes the reply, and returns the op's code."""
    cdef JournalCode code = JOURNAL_UNAVAILABLE
    cdef Call c
    if f.polls != NULL:
        follow_journal(f, <PollTable*>f.polls)
    if op.version <= newest_version(f):         # after the fence, this member has every version that a client can have seen
        code = collect_changes(f, op)
    if op.code == ERR_MEMORY or code == JOURNAL_NO_MEMORY:
        return ERR_MEMORY
    init_poll_call(&c, f, op)
    if code == JOURNAL_UNAVAILABLE and op.match_count == 0:
        reply_error(&c, b"COMPACTED the changes after this place are no longer kept")
    else:
        reply_integer(&c, <int64_t>op.version)
        reply_integer(&c, <int64_t>op.change_number)
        reply_integer(&c, code != JOURNAL_END)
        insert_array_header(&c, 0, 4 * <uint64_t>op.match_count + 3)
    return <int32_t>ERR_MEMORY if c.out_of_memory else <int32_t>OP_REPLY_READY


cdef void polls_release(Front* f) noexcept nogil:
    """Free the poll table. There must be no parked polls."""
    cdef PollTable* p = <PollTable*>f.polls
    if p == NULL:
        return
    remove_watch_probe(&f.store.head, p)
    drop_expired_prefixes(p, INT64_MAX)
    p.prefixes.release()
    p.parked.release()
    watch_release(&p.watch)
    free(p)
    f.polls = NULL
