"""Fuzz targets for the store's log entries and dumps.

`entry`    Entries, each prefixed with a 2-byte size. The first byte says after how many entries a second store is loaded from
           the first one's dump. A rejected entry must change nothing, and both stores must end in the same state.
`dump`     A dump, tried with and without a corrected digest. If it loads, the state must survive another dump and load,
           however the data is chunked.

Both expand the abbreviations in `sizes.pxd`. Finally, the store becomes leader and removes expired keys; a follower must agree.
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free
from libc.string cimport memset

from tenure._core.blob cimport Blob, blob_release
from tenure._core.evaluation cimport CommittedEntry, Evaluation
from tenure._core.vec cimport Vec
from tenure._store.compiled cimport KeyValueMachine
from tenure._store.state.compiled cimport (
    APPLIED, APPLY_NO_MEMORY, DUMP_END, DUMP_MORE, DUMP_NO_MEMORY, EFFECT_ATOMIC_WRITE, EFFECT_COPY, EFFECT_ELEMENT,
    EFFECT_KIND_COUNT, EFFECT_SPLICE, ApplyCode, Change, Dump, Load, Store, decode_change, dump_free, dump_new, dump_read,
    effects_check, load_adopt, load_end, load_feed, load_free, load_new, state_digest, store_apply, store_apply_batch,
    store_become_leader, store_digest, store_new, store_on_entry_logged, store_release, store_take_entry,
)
from tenure._store.tree.compiled cimport KEYSPACE_COUNT, Reader, make_reader, versions_reclaim

cdef enum:
    DIGEST_BYTES = 8            # at the end of a dump
    DAY_MS = 86_400_000

cdef KeyValueMachine any_machine = KeyValueMachine()
cdef const Evaluation* evaluation = any_machine.machine.evaluation      # these functions work for any store
any_machine = None


cdef const char* dump_store(Store* store, size_t goal, Vec[char]* out) noexcept nogil:
    cdef Dump* dump = dump_new(store.versions)
    cdef int code = DUMP_MORE
    if dump == NULL:
        return b"memory ran out for a dump"
    while code == DUMP_MORE:
        code = dump_read(dump, out, goal)
    dump_free(dump)
    if code != DUMP_END:
        return b"a store does not dump to its end"
    return NULL


cdef int load_store(Store* target, const char* data, size_t size, uint32_t chunking, Load** loaded) noexcept nogil:
    """Load a dump at once if `chunking` is 0, else in random chunks with that seed.

    Returns DUMP_MORE on success. The caller must free `loaded`.
    """
    cdef size_t at = 0, chunk_size
    cdef int code = DUMP_MORE
    cdef char* copy
    loaded[0] = load_new(target.versions)
    if loaded[0] == NULL:
        return DUMP_NO_MEMORY
    while at < size and code == DUMP_MORE:
        chunk_size = size - at if chunking == 0 else min(size - at, <size_t> (1 + next_random(&chunking) % (40 + size // 64)))
        copy = exact_copy(data + at, chunk_size)
        if copy == NULL:
            return DUMP_NO_MEMORY
        code = load_feed(loaded[0], copy, chunk_size)
        free(copy)
        at += chunk_size
    return load_end(loaded[0]) if code == DUMP_MORE else code


cdef const char* copy_via_dump(Store* store, Store* into) noexcept nogil:
    """Make `into` a copy of `store`. Returns null, or the invariant that did not hold."""
    cdef Vec[char] out
    cdef Load* load = NULL
    cdef const char* violation
    memset(&out, 0, sizeof(out))
    violation = dump_store(store, 100, &out)
    if violation == NULL and load_store(into, out.data, out.size, 3, &load) != DUMP_MORE:
        violation = b"the dump of a store does not load"
    if violation == NULL and (not load_adopt(load, into.versions) or store_digest(into) != store_digest(store)):
        violation = b"a store that adopted another's dump is not like it"
    load_free(load)
    out.release()
    return violation


cdef const char* commit(StorePair* pair) noexcept nogil:
    """Apply the leader's pending entry to both stores. Returns null or the violation."""
    cdef bint failed
    cdef Blob* entry = store_take_entry(pair.leader, &failed)
    cdef const char* violation = NULL
    if failed:
        violation = b"memory ran out in a small entry"
    if entry == NULL:
        return violation
    pair.index += 1
    if not store_on_entry_logged(pair.leader, pair.index) or store_apply(
            pair.leader, pair.index, 1, entry.bytes(), entry.size) != APPLIED:
        violation = b"a leader cannot publish what it evaluated"
    elif store_apply(pair.follower, pair.index, 1, entry.bytes(), entry.size) != APPLIED:
        violation = b"a follower cannot apply what was evaluated"
    elif store_digest(pair.leader) != store_digest(pair.follower):
        violation = b"applying does not come to what evaluating did"
    blob_release(entry)
    versions_reclaim(pair.leader.versions, 100_000)
    versions_reclaim(pair.follower.versions, 100_000)
    return violation


cdef const char* expire_and_commit(StorePair* pair, int64_t now_ms) noexcept nogil:
    """Run one round of key expiry, then `commit`."""
    evaluation.collect_expired(pair.leader, now_ms)
    return commit(pair)


cdef const char* expire_a_day_later(Store* leader, Store* follower) noexcept nogil:
    """Make one of two equal stores the leader, and expire keys a day later."""
    cdef StorePair pair = StorePair(leader, follower, leader.versions.head.index)
    if max(max(leader.versions.head.time_ms, leader.versions.head.version), pair.index) >> 62:
        return NULL             # unreachable in a real group
    store_become_leader(leader, 1, pair.index)
    leader.head.max_effect_kind = EFFECT_KIND_COUNT - 1
    return expire_and_commit(&pair, leader.versions.head.time_ms + DAY_MS)


cdef uint64_t state_bytes(const Store* store) noexcept nogil:
    cdef uint64_t total = 0
    cdef uint32_t i
    for i in range(<uint32_t> KEYSPACE_COUNT):
        total += store.versions.head.databases[i].bytes
    return total


# ---- entries

cdef uint64_t estimate_apply_bytes(const Store* store, const Vec[char]* entry) noexcept nogil:
    """Estimate how many bytes applying the entry copies."""
    cdef Reader r = make_reader(entry.data + 1, entry.size - 1)
    cdef uint64_t largest = state_bytes(store) + entry.size, cost = entry.size
    cdef Change c
    c.kind = EFFECT_ATOMIC_WRITE
    while r.at < r.end and not r.failed:
        decode_change(&r, &c)
        if not r.failed and (c.kind == EFFECT_SPLICE or c.kind == EFFECT_COPY):
            largest = max(largest, c.number if c.kind == EFFECT_SPLICE else 0)
            cost += largest
        elif not r.failed and c.kind == EFFECT_ELEMENT:
            cost += c.key.size          # EFFECT_ELEMENT_MORE omits the key from the entry
    return cost


cdef ApplyCode apply_as_backlog(Store* store, uint64_t index, const char* data, uint32_t size) noexcept nogil:
    """Apply an entry through the batch path, and retry it alone if that fails, as a member does."""
    cdef CommittedEntry entry
    cdef uint64_t version
    entry.index, entry.bytes, entry.size = index, data, size
    if store_apply_batch(store, &entry, 1, 0, &version):
        return APPLIED
    return store_apply(store, index, 1, data, size)


cdef const char* apply_to_both_stores(
        Store* one, Store* other, uint64_t index, const char* data, uint32_t size, uint64_t* accepted) noexcept nogil:
    cdef char* copy = exact_copy(data, size)
    cdef uint64_t before = store_digest(one)
    cdef ApplyCode first, second
    cdef const char* violation = NULL
    cdef bint known
    if copy == NULL:
        return NULL
    known = effects_check(copy, size)
    first = store_apply(one, index, 1, copy, size)
    second = apply_as_backlog(other, index, copy, size)
    if first != second or (first == APPLIED and store_digest(one) != store_digest(other)):
        violation = b"two stores differ after the same entries"
    elif first == APPLY_NO_MEMORY:
        violation = b"memory ran out in a small entry"
    elif not known and first == APPLIED:
        violation = b"an entry that is none was applied"
    elif first != APPLIED and store_digest(one) != before:
        violation = b"an entry that was refused has changed what readers see"
    accepted[0] += first == APPLIED
    versions_reclaim(one.versions, 100_000)
    versions_reclaim(other.versions, 100_000)
    free(copy)
    if violation == NULL and first != APPLIED:
        return ENTRY_REFUSED
    return violation


cdef const char* ENTRY_REFUSED = b"refused"  # ends the run, since a real member would stop


cdef const char* fuzz_entry(const char* data, size_t size, uint64_t* accepted) noexcept nogil:
    cdef Cursor cursor
    cdef Store* one = store_new(0)
    cdef Store* other = store_new(0)
    cdef const char* violation = NULL
    cdef uint8_t until_dump
    cdef uint64_t index = 0, spent = 0
    cdef uint32_t length
    cdef Vec[char] entry
    memset(&entry, 0, sizeof(entry))
    cursor.at = data
    cursor.end = data + size
    until_dump = read_u8(&cursor)
    while one != NULL and other != NULL and violation == NULL and bytes_left(&cursor) >= 2:
        length = read_u16(&cursor)
        length = <uint32_t> min(<size_t> length, bytes_left(&cursor))
        entry.clear()
        if not expand_input(&entry, cursor.at, length):
            break
        spent += estimate_apply_bytes(one, &entry) if entry.size else 0
        if spent > MAX_EXPANDED_BYTES:
            break
        if until_dump == 0:
            violation = copy_via_dump(one, other)
        until_dump -= 1
        index += 1
        if violation == NULL:
            violation = apply_to_both_stores(one, other, index, entry.data, <uint32_t> entry.size, accepted)
        cursor.at += length
    if one != NULL and other != NULL and violation == NULL:
        violation = copy_via_dump(one, other)
        if violation == NULL:
            violation = expire_a_day_later(one, other)
    entry.release()
    store_release(one)
    store_release(other)
    if violation == ENTRY_REFUSED:
        return NULL
    return violation


# ---- dumps

cdef const char* check_loaded_store(Store* loaded) noexcept nogil:
    cdef Store* other = store_new(0)
    if other == NULL:
        return NULL
    cdef const char* violation = copy_via_dump(loaded, other)
    if violation == NULL:
        violation = expire_a_day_later(loaded, other)
    store_release(other)
    return violation


cdef const char* check_dump(Store* target, const char* data, size_t size, uint64_t* digest, uint64_t* accepted) noexcept nogil:
    """Sets `digest` from the loaded state, not from the dump's stored digest."""
    cdef Load* whole = NULL
    cdef Load* cut = NULL
    cdef int first = load_store(target, data, size, 0, &whole)
    cdef int second = load_store(target, data, size, 5, &cut)
    cdef const char* violation = NULL
    if first == DUMP_NO_MEMORY or second == DUMP_NO_MEMORY:
        violation = b"a small dump asked for too much memory"
    elif first != second:
        violation = b"a dump is judged by how it is cut"
    elif first == DUMP_MORE and state_digest(&whole.head.versions.head) != state_digest(&cut.head.versions.head):
        violation = b"a dump is loaded by how it is cut"
    digest[0] = state_digest(&whole.head.versions.head) if whole != NULL else 0
    if violation == NULL and first == DUMP_MORE:
        accepted[0] += 1
        if not load_adopt(whole, target.versions):
            violation = b"memory ran out for a small state"
        else:
            violation = check_loaded_store(target)
    load_free(whole)
    load_free(cut)
    return violation


cdef const char* fuzz_dump(const char* data, size_t size, uint64_t* accepted) noexcept nogil:
    cdef Store* target = store_new(0)
    cdef Vec[char] dump
    cdef uint64_t digest = 0, before = accepted[0]
    cdef const char* violation = NULL
    memset(&dump, 0, sizeof(dump))
    if target != NULL and expand_input(&dump, data, size):
        violation = check_dump(target, dump.data, dump.size, &digest, accepted)
        if violation == NULL and accepted[0] == before and dump.size > DIGEST_BYTES:
            dump.size -= DIGEST_BYTES
            dump.put(&digest, DIGEST_BYTES)
            violation = check_dump(target, dump.data, dump.size, &digest, accepted)
    dump.release()
    store_release(target)
    return violation
