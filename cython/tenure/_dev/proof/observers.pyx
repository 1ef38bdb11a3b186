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
from tenure._dev.proof.monitor cimport violate
from tenure._dev.proof.stage cimport OUTCOME_OK
from tenure._dev.proof.world cimport (
    COUNT_LOCKS, COUNT_MOVED, COUNT_WATCHED, HOLDERS, VIOLATION_BANK, VIOLATION_LOCK, VIOLATION_WATCHER, WATCHERS, Holder,
    Member, Watcher, World, count, random_below, random_next,
)
from tenure._host.state.compiled cimport PHASE_TAKEN, Caller, Completion
from tenure._store.compiled cimport ANSWER_DONE, LANGUAGE_LOCK, LANGUAGE_TRANSACTION, LOCK_GIVE_BACK, LOCK_TAKE
from tenure._store.state.compiled cimport Store, key_find, value_bytes
from tenure._store.tree.compiled cimport (
    Item, Key, Reader, Root, literal_key, put_bytes, put_number, take_number, versions_pin, versions_unpin,
)
from tenure._store.views.compiled cimport (
    JOURNAL_GONE, JOURNAL_READ, SUMMARY, Journal, JournalCode, Record, atomic_write_bytes, journal_read,
)

cdef enum:
    REST = 0                    # values of `Holder.does`, besides LOCK_TAKE and LOCK_GIVE_BACK
    HOLDS = 4
    FOR_EVER_MS = 0x10000000000000
    TIMEOUT_MS = 300
    MAX_HELD_NS = 20_000_000
    MAX_AT_ONCE = 64           # records that a watcher reads in a step
    BANK = 2                    # the bank's database
    ACCOUNTS = 6
    BALANCE = 1000              # initial balance of each account
    NOBODY = -1                 # `holder` of a teller's request
    NO_CHANGE = 1               # checksum placeholder for an unwatched write

cdef int64_t NO_NUMBER = INT64_MIN

cdef struct ObserverRequest:
    Completion completion       # must be first: the callback casts it to this struct
    World* world
    const Member* member
    int32_t holder


# -------------------------------------------------------------------------------------------------------------- holders

cdef void has_it(World* w, const Member* m, int32_t at, uint64_t token) noexcept nogil:
    cdef Holder* mine = &w.holders[at]
    cdef int32_t i
    for i in range(<int>HOLDERS):
        if i != at and w.holders[i].does == HOLDS:
            violate(w, VIOLATION_LOCK, m, 0, token, w.holders[i].token)
    if token == w.highest_token or (token < w.highest_token and mine.wanted_ns > w.highest_told_ns):
        violate(w, VIOLATION_LOCK, m, 0, token, w.highest_token)
    if token > w.highest_token:
        w.highest_token = token
        w.highest_told_ns = w.now_ns
    count(w, COUNT_LOCKS)
    mine.does = HOLDS
    mine.token = token
    mine.until_ns = w.now_ns + random_below(&w.observers_random, MAX_HELD_NS)


cdef void on_observer_answer(
        Completion* completion, int32_t code, uint64_t index, uint64_t term, uint64_t leader, Blob* value) noexcept nogil:
    cdef ObserverRequest* a = <ObserverRequest*>completion
    cdef Holder* mine
    cdef Reader r
    cdef uint64_t token
    if a.holder == NOBODY:
        if code == OUTCOME_OK and value != NULL and value.size and value.bytes()[0] == ANSWER_DONE:
            count(a.world, COUNT_MOVED)
        blob_release(value)
        free(a)
        return
    mine = &a.world.holders[a.holder]
    mine.asks = False
    if code == OUTCOME_OK and value != NULL:        # otherwise the holder retries, which is harmless
        r.at = value.bytes()
        r.end = r.at + value.size
        r.bad = False
        token = take_number(&r)
        if mine.does == LOCK_TAKE and token:
            has_it(a.world, a.member, a.holder, token)
        else:
            mine.does = REST
    blob_release(value)
    free(a)


cdef void ask(World* w, Member* m, int32_t holder, Blob* request, int64_t now_ns) noexcept nogil:
    """Takes ownership of `request`, which is null if its allocation failed."""
    cdef ObserverRequest* a = <ObserverRequest*>calloc(1, sizeof(ObserverRequest))
    cdef Caller caller
    if a == NULL or request == NULL:
        w.no_memory = True
        blob_release(request)
        free(a)
        return
    a.completion.done = on_observer_answer
    a.completion.phase = PHASE_TAKEN
    a.world = w
    a.member = m
    a.holder = holder
    caller.waiter = NULL
    caller.completion = &a.completion
    decider_ask(w, m, request, &caller, now_ns)


cdef Blob* lock_request(const Holder* mine) noexcept nogil:
    cdef Vec[char] out
    cdef Blob* request = NULL
    cdef Key name = literal_key(b"one")
    memset(&out, 0, sizeof(out))
    if out.reserve(128):
        put_number(&out, LANGUAGE_LOCK)
        put_number(&out, <uint64_t>mine.does)
        put_bytes(&out, name)
        put_number(&out, mine.name)
        put_number(&out, FOR_EVER_MS)
        put_number(&out, TIMEOUT_MS)
        request = blob_new(out.data, <uint32_t>out.size)
    out.release()
    return request


cdef void holder_step(World* w, Member* m, int32_t at, int64_t now_ns) noexcept nogil:
    cdef Holder* mine = &w.holders[at]
    if mine.asks:
        return
    if mine.does == REST and random_below(&w.observers_random, 3) == 0:
        mine.does = LOCK_TAKE
        mine.name = random_next(&w.observers_random) | 1
        mine.wanted_ns = w.now_ns
    if mine.does == HOLDS and w.now_ns >= mine.until_ns:
        mine.does = LOCK_GIVE_BACK
    if mine.does == LOCK_TAKE or mine.does == LOCK_GIVE_BACK:
        mine.asks = True
        ask(w, m, at, lock_request(mine), now_ns)


# ------------------------------------------------------------------------------------------------------------- watchers

cdef void compare_change(World* w, const Member* m, uint64_t before, uint64_t seen) noexcept nogil:
    """Versions are the same everywhere, so all watchers must see the same change after a version."""
    while w.told.size <= before:
        if not w.told.push(0):
            w.no_memory = True
            return
    if w.told.data[before] == 0:
        w.told.data[before] = seen
    elif w.told.data[before] != seen:
        violate(w, VIOLATION_WATCHER, m, 0, before, before + 1)


cdef void compare_record(World* w, const Member* m, const Record* record) noexcept nogil:
    """Compare a record write by write: members group writes differently, and only some omit the unwatched ones."""
    cdef const char* at = record.entry.data + 1
    cdef const char* end = record.entry.data + record.size
    cdef uint64_t version, size = 0
    cdef bint is_watched = False        # always false for a summary: no simulated write is large enough to need one with keys
    for version in range(record.before, record.behind):
        if <uint8_t>record.entry.data[0] != SUMMARY:
            size = atomic_write_bytes(at, end, &is_watched)
        compare_change(w, m, version, <uint64_t>crc32c(0, at, size) << 32 | size if is_watched else NO_CHANGE)
        at += size
    count(w, COUNT_WATCHED)


cdef void watcher_step(World* w, const Member* m, Watcher* mine) noexcept nogil:
    cdef const Journal* journal = decider_journal(m)
    cdef JournalCode code = JOURNAL_READ
    cdef Record record
    memset(&record, 0, sizeof(record))
    if mine.member != m.id or mine.incarnation != m.incarnation:
        mine.member = m.id
        mine.follows = False
        mine.incarnation = m.incarnation
        mine.at = journal.oldest.load(memory_order_relaxed)     # relaxed: one thread
    for _ in range(<int>MAX_AT_ONCE):
        code = journal_read(journal, mine.at, False, &record)
        if code != JOURNAL_READ:
            break
        mine.at = record.next
        if record.behind <= mine.version:
            continue                    # already seen at another member
        if mine.follows and record.before != mine.version:
            violate(w, VIOLATION_WATCHER, m, 0, record.before, mine.version)
        mine.follows = True             # a gap is allowed only before the first record read at this member
        compare_record(w, m, &record)
        mine.version = record.behind
    if code == JOURNAL_GONE:
        mine.member = 0                 # the state was replaced by a snapshot: start again
    record.entry.release()


# ------------------------------------------------------------------------------------------------------------ the bank

cdef Key account(int32_t number, char* name) noexcept nogil:
    cdef Key key
    name[0] = c"a"
    name[1] = <char>(c"0" + number)
    key.bytes = name
    key.size = 2
    return key


cdef Blob* transfer(World* w, const Root* root, const int64_t* balances) noexcept nogil:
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
        put_number(&out, LANGUAGE_TRANSACTION)
        put_number(&out, BANK)
        put_number(&out, root.version)
        put_number(&out, 2)         # keys that were read
        for i in range(2):
            put_bytes(&out, account(both[i], name))
            put_number(&out, balances[both[i]] != NO_NUMBER)
        put_number(&out, 0)         # ranges
        put_number(&out, 2)         # writes
        for i in range(2):
            balance = BALANCE if balances[both[i]] == NO_NUMBER else balances[both[i]]
            balance += amount if i else -amount
            put_bytes(&out, account(both[i], name))
            put_number(&out, 1)
            put_bytes(&out, value)
            put_number(&out, 0)     # no TTL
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
        item = key_find(base, root, BANK, account(i, name))
        if item != NULL:
            memcpy(&balances[i], value_bytes(base, item).bytes, sizeof(int64_t))
        total += BALANCE if item == NULL else balances[i]
    if total != ACCOUNTS * BALANCE:
        violate(w, VIOLATION_BANK, m, 0, <uint64_t>total, root.version)
    w.transfer = transfer(w, root, balances) if request == NULL else NULL
    versions_unpin(store.versions, slot)
    if request != NULL:
        ask(w, m, NOBODY, request, now_ns)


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
