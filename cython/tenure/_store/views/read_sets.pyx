"""Compares what a client has read with a later state, and with the journal in between. See `read_sets.pxd`."""

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t
from libc.string cimport memset

from tenure._core.literals cimport starts_with_literal
from tenure._core.vec cimport Vec
from tenure._store.state.compiled cimport (
    EFFECT_DROP, count_live_keys, find_claim, find_claim_in_range, has_claims, is_claim_of, is_expired, key_find,
    last_change_version, swap_version,
)
from tenure._store.tree.compiled cimport (
    BY_KEY, Cursor, Item, Key, Reader, Root, cursor_item, cursor_next, cursor_seek, decode_bytes, decode_varint, item_key,
    key_compare, make_reader,
)

cdef extern from "<algorithm>" namespace "std" nogil:
    void sort(uint64_t* begin, uint64_t* end) noexcept
    bint binary_search(const uint64_t* begin, const uint64_t* end, uint64_t value) noexcept

cdef enum:
    NO_UPPER_BOUND = 0
    # Validation gives up on the journal after this many comparisons with ranges. The client's next validation begins later.
    MAX_RANGE_COMPARISONS = 1 << 21

cdef struct ReadSetIndex:
    Vec[uint64_t] digests       # those of the keys, sorted. A collision only causes another validation.
    ReadSetWalk ranges        # positioned after the last key
    uint64_t comparisons


cdef ReadSetWalk walk_read_set(Reader r) noexcept nogil:
    cdef ReadSetWalk w
    memset(&w, 0, sizeof(w))
    w.reader = r
    w.version = decode_varint(&w.reader)
    w.remaining = decode_varint(&w.reader)
    return w


cdef bint next_read_set_read(ReadSetWalk* w) noexcept nogil:
    if w.remaining == 0 and not w.is_range:
        w.is_range = True
        w.remaining = decode_varint(&w.reader)
    if w.remaining == 0:
        return False
    w.remaining -= 1
    w.first = decode_bytes(&w.reader)
    w.end = decode_bytes(&w.reader) if w.is_range and decode_varint(&w.reader) != NO_UPPER_BOUND else Key(NULL, 0)
    w.count = decode_varint(&w.reader)
    return not w.reader.failed


# ------------------------------------------------------------------------------------------------------- the later state

cdef void skip_unchanged_subtree(Cursor* c, uint64_t version) noexcept nogil:
    """Skip the largest subtree that contains the cursor's position and is unchanged since `version`, if there is one."""
    cdef int32_t i, old = 0
    while old < c.depth and c.nodes[old].birth > version:
        old += 1
    if old == c.depth:
        return
    for i in range(old, c.depth):
        c.indexes[i] = c.nodes[i].count - 1
    cursor_next(c)


cdef inline bint is_changed_after(
        const char* base, const Root* root, uint32_t database, const Item* item, uint64_t version) noexcept nogil:
    return item.birth > version and last_change_version(base, root, database, item) > version


cdef bint is_range_unchanged(
        const char* base, const Root* root, uint32_t database, Key first, const Key* end, uint64_t count,
        uint64_t version) noexcept nogil:
    """Whether the range still has `count` live keys, none of them written after `version`. A null `end` is no bound."""
    cdef uint32_t tree = root.databases[database].keys
    cdef const Item* item
    cdef Cursor c
    if count_live_keys(base, root, database, first, end) != count:
        return False
    cursor_seek(&c, base, tree, first)
    while c.depth:
        skip_unchanged_subtree(&c, version)
        item = cursor_item(&c)
        if item == NULL or (end != NULL and key_compare(item_key(item, BY_KEY), end[0]) >= 0):
            return True
        if is_changed_after(base, root, database, item, version) and not is_expired(item, <int64_t>root.time_ms):
            return False
        cursor_next(&c)
    return True


cdef uint64_t count_unchanged_reads(
        const char* base, const Root* root, uint32_t database, Reader* r, bint* changed) noexcept nogil:
    cdef uint64_t version = decode_varint(r), count = decode_varint(r), unchanged = 0, keys
    cdef const Item* item
    cdef Key key, end
    cdef bint ends, is_swapped = swap_version(base, root, database) > version
    for _ in range(count):
        key = decode_bytes(r)
        keys = decode_varint(r)
        if r.failed:
            return unchanged
        if not changed[0]:
            item = key_find(base, root, database, key)
            if item != NULL and expiry_state_of(root, item, NULL) == EXPIRY_PASSED:
                item = NULL
            changed[0] = (item != NULL) != (keys != 0) or (
                item != NULL and (is_swapped or is_changed_after(base, root, database, item, version)))
            unchanged += not changed[0]
    count = decode_varint(r)
    for _ in range(count):
        key = decode_bytes(r)
        ends = decode_varint(r) != NO_UPPER_BOUND
        if ends:
            end = decode_bytes(r)
        keys = decode_varint(r)
        if r.failed:
            return unchanged
        if not changed[0]:
            changed[0] = (is_swapped and keys != 0) or not is_range_unchanged(
                base, root, database, key, &end if ends else NULL, keys, version)
            unchanged += not changed[0]
    return unchanged


cdef const Item* find_read_set_claim(const char* base, const Root* root, Reader r, Key own, int64_t* position) noexcept nogil:
    cdef ReadSetWalk w = walk_read_set(r)
    cdef const Item* claim
    position[0] = 0
    while has_claims(root) and next_read_set_read(&w):
        claim = find_claim_in_range(base, root, w.first, w.end, own) if w.is_range else find_claim(base, root, w.first)
        if claim != NULL and not is_claim_of(claim, own):
            return claim
        position[0] += 1
    position[0] = -1
    return NULL


# ----------------------------------------------------------------------------------------------------------- the journal

cdef bint is_in_read_set(ReadSetIndex* index, Key key) noexcept nogil:
    cdef ReadSetWalk w = index.ranges
    if binary_search(index.digests.data, index.digests.data + index.digests.size, digest_bytes(key.bytes, key.size, 0)):
        return True
    while next_read_set_read(&w):
        index.comparisons += 1
        if key_compare(key, w.first) >= 0 and (w.end.bytes == NULL or key_compare(key, w.end) < 0):
            return True
    return index.comparisons > MAX_RANGE_COMPARISONS


cdef Activity activity_of_change(const Root* root, ReadSetIndex* index, const KeyChange* one) noexcept nogil:
    if one.version > root.version or not is_in_read_set(index, one.key):
        return ACTIVITY_NONE
    if index.comparisons <= MAX_RANGE_COMPARISONS and (
            starts_with_literal(one.key.bytes, one.key.size, b"tenure:")
            or (one.kind == EFFECT_DROP and one.version > root.last_deletion)):
        return ACTIVITY_UNSTOPPABLE
    return ACTIVITY_ANY


cdef Activity activity_in_journal(const Root* root, const Journal* journal, ReadSetWalk reads) noexcept nogil:
    cdef Activity activity = ACTIVITY_NONE
    cdef ReadSetIndex index
    cdef Watch w
    cdef size_t i
    memset(&index, 0, sizeof(index))
    memset(&w, 0, sizeof(w))
    w.journal, w.version, w.changes_seen, w.first = journal, reads.version, ALL_CHANGES, Key(b"", 0)
    while reads.remaining and next_read_set_read(&reads):
        if not index.digests.push(digest_bytes(reads.first.bytes, reads.first.size, 0)):
            activity = ACTIVITY_ANY
    index.ranges = reads
    sort(index.digests.data, index.digests.data + index.digests.size)
    while activity != ACTIVITY_ANY and w.version < root.version:
        # The journal ends early if this thread runs between the publication of the state and that of its record.
        if watch_next(&w) != JOURNAL_OK:
            activity = ACTIVITY_ANY
        for i in range(w.changes.size):
            activity = max(activity, activity_of_change(root, &index, &w.changes.data[i]))
    watch_release(&w)
    index.digests.release()
    return activity


cdef bint has_only_present_keys(ReadSetWalk w) noexcept nogil:
    while next_read_set_read(&w):
        if w.is_range or w.count == 0:
            return False
    return True


cdef Validation validate_read_set(const char* base, const Root* root, const Journal* journal, Reader* r) noexcept nogil:
    cdef Reader start = r[0]
    cdef ReadSetWalk reads = walk_read_set(start)
    cdef bint changed = False
    cdef uint64_t position = count_unchanged_reads(base, root, 0, r, &changed)
    cdef Validation result = Validation(<int64_t>position if changed else -1, -1, ACTIVITY_NONE)
    decode_varint(r)            # the number of writes
    find_read_set_claim(base, root, start, Key(r.at, <uint32_t>(r.end - r.at)), &result.claimed)
    # The version of a key that exists shows whether it was touched, however much the journal has forgotten.
    if not r.failed and reads.version != root.version and (changed or not has_only_present_keys(reads)):
        result.activity = ACTIVITY_ANY if journal == NULL else activity_in_journal(root, journal, reads)
    return result


def validate_reads(Snapshot state not None, bytes read_set not None) -> tuple:
    """Check a read set against `state`, and return what TENURE.LOOK would. `read_set` is a transaction without writes."""
    cdef Reader r = make_reader(read_set, len(read_set))
    cdef const Root* root = state.root(0)
    decode_varint(&r)           # the language
    decode_varint(&r)           # the database
    cdef Validation result = validate_read_set(state.base, root, state.view.journal, &r)
    if r.failed:
        raise ValueError("malformed read set")
    return root.version, result.changed, result.claimed, <int>result.activity
