"""Watchers, lock holders and bank tellers, in worlds with a store. Their observations must agree.

- Watchers follow the changes at one member, and resume at another. All watchers must see the same writes, with no gap and no
  duplicate.
- Holders compete for one lock that never expires. Each holds the lock for a while and releases it, and retries a request whose
  outcome is unknown. No two may hold the lock at once, and each later holder must get a higher token.
- Tellers move money between accounts, in transactions based on balances read at any member. The total must be the same in every
  committed state of every member.
"""

from libc.stdint cimport INT64_MIN, int32_t, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy, memset
from libcpp.atomic cimport memory_order_relaxed

from tenure._core.blob cimport Blob, blob_new, blob_release
from tenure._core.crc32c cimport crc32c
from tenure._core.vec cimport Vec
from tenure._dev.proof.monitor cimport record_violation
from tenure._dev.proof.stage cimport OUTCOME_OK
from tenure._dev.proof.world cimport (
    COUNT_LOCKS, COUNT_MOVED, COUNT_WATCHED, HOLDERS, VIOLATION_BANK, VIOLATION_LOCK, VIOLATION_WATCHER, WATCHERS, Holder,
    Member, Watcher, World, count, random_below, random_next,
)
from tenure._host.state.compiled cimport PHASE_BEGUN, Caller, Completion
from tenure._store.compiled cimport ANSWER_DONE, LANGUAGE_LOCK, LANGUAGE_TRANSACTION, LOCK_RELEASE, LOCK_ACQUIRE
from tenure._store.state.compiled cimport Store, key_find, value_bytes
from tenure._store.tree.compiled cimport (
    Item, Key, Reader, Root, decode_varint, literal_key, put_bytes, put_varint, versions_pin, versions_unpin,
)
from tenure._store.views.compiled cimport (
    JOURNAL_OK, JOURNAL_UNAVAILABLE, RECORD_SUMMARY, Journal, JournalCode, JournalRecord, atomic_write_bytes, journal_read,
)

cdef enum:
    HOLDER_IDLE = 0             # values of `Holder.lock_state`, besides LOCK_ACQUIRE and LOCK_RELEASE
    HOLDER_HOLDS = 4
    WAIT_FOREVER_MS = 0x10000000000000
    TIMEOUT_MS = 300
    MAX_HELD_NS = 20_000_000
    MAX_RECORDS_PER_STEP = 64   # records that a watcher reads in a step
    BANK_DATABASE = 2           # the bank's database
    ACCOUNTS = 6
    INITIAL_BALANCE = 1000      # initial balance of each account
    NO_HOLDER = -1              # `holder` of a teller's request
    UNWATCHED_CHECKSUM = 1      # checksum placeholder for an unwatched write

cdef int64_t NO_NUMBER = INT64_MIN

cdef struct ObserverRequest:
    Completion completion       # must be first: the callback casts it to this struct
    World* world
    const Member* member
    int32_t holder


# -------------------------------------------------------------------------------------------------------------- holders

cdef void on_lock_acquired(World* w, const Member* m, int32_t at, uint64_t token) noexcept nogil:
    cdef Holder* mine = &w.holders[at]
    cdef int32_t i
    for i in range(<int>HOLDERS):
        if i != at and w.holders[i].lock_state == HOLDER_HOLDS:
            record_violation(w, VIOLATION_LOCK, m, 0, token, w.holders[i].token)
    if token == w.highest_token or (token < w.highest_token and mine.wanted_ns > w.highest_token_ns):
        record_violation(w, VIOLATION_LOCK, m, 0, token, w.highest_token)
    if token > w.highest_token:
        w.highest_token = token
        w.highest_token_ns = w.now_ns
    count(w, COUNT_LOCKS)
    mine.lock_state = HOLDER_HOLDS
    mine.token = token
    mine.until_ns = w.now_ns + random_below(&w.observers_random, MAX_HELD_NS)


cdef void on_observer_answer(
        Completion* completion, int32_t code, uint64_t index, uint64_t term, uint64_t leader, Blob* value) noexcept nogil:
    cdef ObserverRequest* a = <ObserverRequest*>completion
    cdef Holder* mine
    cdef Reader r
    cdef uint64_t token
    if a.holder == NO_HOLDER:
        if code == OUTCOME_OK and value != NULL and value.size and value.bytes()[0] == ANSWER_DONE:
            count(a.world, COUNT_MOVED)
        blob_release(value)
        free(a)
        return
    mine = &a.world.holders[a.holder]
    mine.request_pending = False
    if code == OUTCOME_OK and value != NULL:        # otherwise the holder retries, which is harmless
        r.at = value.bytes()
        r.end = r.at + value.size
        r.failed = False
        token = decode_varint(&r)
        if mine.lock_state == LOCK_ACQUIRE and token:
            on_lock_acquired(a.world, a.member, a.holder, token)
        else:
            mine.lock_state = HOLDER_IDLE
    blob_release(value)
    free(a)


cdef void submit_observer_request(World* w, Member* m, int32_t holder, Blob* request, int64_t now_ns) noexcept nogil:
    """Takes ownership of `request`, which is null if its allocation failed."""
    cdef ObserverRequest* a = <ObserverRequest*>calloc(1, sizeof(ObserverRequest))
    cdef Caller caller
    if a == NULL or request == NULL:
        w.no_memory = True
        blob_release(request)
        free(a)
        return
    a.completion.done = on_observer_answer
    a.completion.phase = PHASE_BEGUN
    a.world = w
    a.member = m
    a.holder = holder
    caller.waiter = NULL
    caller.completion = &a.completion
    decider_submit(w, m, request, &caller, now_ns)


cdef Blob* build_lock_request(const Holder* mine) noexcept nogil:
    cdef Vec[char] out
    cdef Blob* request = NULL
    cdef Key name = literal_key(b"one")
    memset(&out, 0, sizeof(out))
    if out.reserve(128):
        put_varint(&out, LANGUAGE_LOCK)
        put_varint(&out, <uint64_t>mine.lock_state)
        put_bytes(&out, name)
        put_varint(&out, mine.name)
        put_varint(&out, WAIT_FOREVER_MS)
        put_varint(&out, TIMEOUT_MS)
        request = blob_new(out.data, <uint32_t>out.size)
    out.release()
    return request


cdef void holder_step(World* w, Member* m, int32_t at, int64_t now_ns) noexcept nogil:
    cdef Holder* mine = &w.holders[at]
    if mine.request_pending:
        return
    if mine.lock_state == HOLDER_IDLE and random_below(&w.observers_random, 3) == 0:
        mine.lock_state = LOCK_ACQUIRE
        mine.name = random_next(&w.observers_random) | 1
        mine.wanted_ns = w.now_ns
    if mine.lock_state == HOLDER_HOLDS and w.now_ns >= mine.until_ns:
        mine.lock_state = LOCK_RELEASE
    if mine.lock_state == LOCK_ACQUIRE or mine.lock_state == LOCK_RELEASE:
        mine.request_pending = True
        submit_observer_request(w, m, at, build_lock_request(mine), now_ns)


# ------------------------------------------------------------------------------------------------------------- watchers

cdef void compare_change(World* w, const Member* m, uint64_t before, uint64_t seen) noexcept nogil:
    """Versions are the same everywhere, so all watchers must see the same change after a version."""
    while w.change_checksums.size <= before:
        if not w.change_checksums.push(0):
            w.no_memory = True
            return
    if w.change_checksums.data[before] == 0:
        w.change_checksums.data[before] = seen
    elif w.change_checksums.data[before] != seen:
        record_violation(w, VIOLATION_WATCHER, m, 0, before, before + 1)


cdef void compare_record(World* w, const Member* m, const JournalRecord* record) noexcept nogil:
    """Compare a record write by write: members group writes differently, and only some omit the unwatched ones."""
    cdef const char* at = record.entry.data + 1
    cdef const char* end = record.entry.data + record.size
    cdef uint64_t version, size = 0
    cdef bint is_watched = False        # always false for a summary: no simulated write is large enough to need one with keys
    for version in range(record.version_before, record.version_after):
        if <uint8_t>record.entry.data[0] != RECORD_SUMMARY:
            size = atomic_write_bytes(at, end, &is_watched)
        compare_change(w, m, version, <uint64_t>crc32c(0, at, size) << 32 | size if is_watched else UNWATCHED_CHECKSUM)
        at += size
    count(w, COUNT_WATCHED)


cdef void watcher_step(World* w, const Member* m, Watcher* mine) noexcept nogil:
    cdef const Journal* journal = decider_journal(m)
    cdef JournalCode code = JOURNAL_OK
    cdef JournalRecord record
    memset(&record, 0, sizeof(record))
    if mine.member != m.id or mine.incarnation != m.incarnation:
        mine.member = m.id
        mine.expects_no_gap = False
        mine.incarnation = m.incarnation
        mine.journal_position = journal.oldest.load(memory_order_relaxed)  # relaxed: one thread
    for _ in range(<int>MAX_RECORDS_PER_STEP):
        code = journal_read(journal, mine.journal_position, False, &record)
        if code != JOURNAL_OK:
            break
        mine.journal_position = record.next
        if record.version_after <= mine.version:
            continue                    # already seen at another member
        if mine.expects_no_gap and record.version_before != mine.version:
            record_violation(w, VIOLATION_WATCHER, m, 0, record.version_before, mine.version)
        mine.expects_no_gap = True      # a gap is allowed only before the first record read at this member
        compare_record(w, m, &record)
        mine.version = record.version_after
    if code == JOURNAL_UNAVAILABLE:
        mine.member = 0                 # the state was replaced by a snapshot: start again
    record.entry.release()


# ------------------------------------------------------------------------------------------------------------ the bank

cdef Key account_key(int32_t number, char* name) noexcept nogil:
    cdef Key key
    name[0] = c"a"
    name[1] = <char>(c"0" + number)
    key.bytes = name
    key.size = 2
    return key


cdef Blob* build_bank_transfer(World* w, const Root* root, const int64_t* balances) noexcept nogil:
    """Build a transaction from this state. Returns null if out of memory."""
    cdef int32_t both[2]            # from, to
    cdef int64_t amount = 1 + random_below(&w.observers_random, 100), balance
    cdef Vec[char] out
    cdef Blob* request = NULL
    cdef char name[2]
    cdef Key value
    cdef int32_t i
    memset(&out, 0, sizeof(out))
    value.bytes = <const char*>&balance
    value.size = sizeof(balance)
    both[0] = <int32_t>random_below(&w.observers_random, ACCOUNTS)
    both[1] = <int32_t>((both[0] + 1 + random_below(&w.observers_random, ACCOUNTS - 1)) % ACCOUNTS)
    if out.reserve(256):
        put_varint(&out, LANGUAGE_TRANSACTION)
        put_varint(&out, BANK_DATABASE)
        put_varint(&out, root.version)
        put_varint(&out, 2)         # keys that were read
        for i in range(2):
            put_bytes(&out, account_key(both[i], name))
            put_varint(&out, balances[both[i]] != NO_NUMBER)
        put_varint(&out, 0)         # ranges
        put_varint(&out, 2)         # writes
        for i in range(2):
            balance = INITIAL_BALANCE if balances[both[i]] == NO_NUMBER else balances[both[i]]
            balance += amount if i else -amount
            put_bytes(&out, account_key(both[i], name))
            put_varint(&out, 1)
            put_bytes(&out, value)
            put_varint(&out, 0)     # no TTL
        request = blob_new(out.data, <uint32_t>out.size)
    out.release()
    return request


cdef void teller_step(World* w, Member* m, int64_t now_ns) noexcept nogil:
    """Reads the bank at this member, and submits a transaction that was prepared at another."""
    cdef const Store* store = decider_store(m)
    cdef const char* base = store.versions.base
    cdef Blob* request = w.transfer
    cdef int32_t slot, i
    cdef const Root* root = versions_pin(store.versions, &slot)
    cdef const Item* item
    cdef int64_t balances[ACCOUNTS]
    cdef int64_t total = 0
    cdef char name[2]
    for i in range(<int>ACCOUNTS):
        balances[i] = NO_NUMBER
        item = key_find(base, root, BANK_DATABASE, account_key(i, name))
        if item != NULL:
            memcpy(&balances[i], value_bytes(base, item).bytes, sizeof(int64_t))
        total += INITIAL_BALANCE if item == NULL else balances[i]
    if total != ACCOUNTS * INITIAL_BALANCE:
        record_violation(w, VIOLATION_BANK, m, 0, <uint64_t>total, root.version)
    w.transfer = build_bank_transfer(w, root, balances) if request == NULL else NULL
    versions_unpin(store.versions, slot)
    if request != NULL:
        submit_observer_request(w, m, NO_HOLDER, request, now_ns)


cdef void observers_step(World* w, Member* m, int64_t now_ns) noexcept nogil:
    """Lets randomly chosen observers take their next step at this member."""
    cdef int32_t i
    if random_below(&w.observers_random, 2) == 0:
        holder_step(w, m, <int32_t>random_below(&w.observers_random, HOLDERS), now_ns)
    if random_below(&w.observers_random, 3) == 0:
        teller_step(w, m, now_ns)
    for i in range(<int>WATCHERS):
        if w.watchers[i].member == m.id or random_below(&w.observers_random, 100) == 0:
            watcher_step(w, m, &w.watchers[i])
