"""The store of one group on one member: the state, and, on a leader, what has been decided and is on its way through the log.

    committed ... sealed entries, in the log ... the entry that is being written ... head

A follower applies entries. A leader *evaluates* atomic writes against the head (`store_lead`) and collects their effects
as an entry (`store_entry`). When that entry is committed, it publishes the state that it already has. Changes that the
log refuses, or that another leader overwrites, are forgotten.

One thread changes a store. `term` 0: it does not evaluate.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t, uint8_t

from tenure._core.blob cimport Blob
from tenure._core.evaluation cimport Committed
from tenure._core.vec cimport Vec
from tenure._store.state.compaction cimport Compaction
from tenure._store.state.effects cimport Head
from tenure._store.state.memory_settings cimport Eviction, MemorySettings
from tenure._store.state.read_log cimport ReadLog
from tenure._store.state.uses cimport Uses
from tenure._store.tree.node cimport Item, Key, Root
from tenure._store.tree.space cimport Space
from tenure._store.tree.versions cimport Savepoint, Shared, Versions

cdef struct Listener:
    # A listener for messages, called on the thread that changes the store.
    void* self
    void (*tell)(void* self, uint32_t kind, Key channel, Key text) noexcept nogil      # as entries are applied
    uint64_t (*count)(void* self, uint32_t kind, Key channel) noexcept nogil    # how many will hear it, as far as is known
    # Whether it wants to hear which keys an entry has changed; NULL: never.
    bint (*wants_keys)(void* self) noexcept nogil
    void (*touch)(void* self, Key key, bint all) noexcept nogil

cdef struct Deduplication:
    # The current request, if it is deduplicated; see deduplication.pxd.
    char name[12]               # the key of its session
    uint64_t number
    uint64_t below
    Savepoint before
    uint8_t paused_language     # of the request inside
    uint8_t repeated            # it is marked as a repetition

cdef struct Sweep:
    # The search for answers that nobody needs; see old_answers.pxd.
    uint64_t version            # a session that has not changed since this version is idle
    int64_t marked_ms           # when that was the newest; 0: not in this term
    char session[12]            # the key that was visited last, or a key before all sessions
    bint has_begun

cdef struct Level:
    # See level.pxd.
    uint64_t reached
    uint64_t tried              # 0: there is no trial
    uint64_t since_ms

cdef struct Share:
    # The slots that a group of a larger store owns; see `_redis/ownership.pxd`.
    uint32_t group
    uint32_t count              # of groups; 0: this store owns every key

cdef struct Store:
    Space* space
    Versions* versions
    Head head
    Vec[char] entry             # the effects of this pass's atomic writes, if any, behind room for a blob's header
    MemorySettings started      # constant once the store is in use
    uint64_t max_bytes          # the limit in force; see `store_is_full`
    Eviction eviction           # in force
    bint can_evict              # when eviction last ran, it met the limit or had keys left
    uint64_t former_bytes       # the store's size when the limit took effect; it shrinks with the memory in use
    ReadLog* reads              # of this process
    Vec[uint64_t] unshared_reads    # its records that the other members have not been sent
    uint64_t term               # in which this member evaluates; 0 = it does not
    uint64_t last_index         # of the last entry that the log took from here
    size_t write_begins_at      # where the current atomic write begins in it
    size_t request_begins_at    # ... and the current request
    bint can_withdraw           # the head can return to `before_request`
    uint32_t collects_first     # the keyspace at which the next removal of expired keys begins
    uint8_t paused_language     # of the paused request (machine.pyx); 0 = none
    void* paused                # ... and its state, which that language owns
    Deduplication dedup
    Sweep sweep
    Level level                 # as this leader sees it
    bint level_differs          # ... from its record in the head
    int64_t level_differs_ms    # since when
    Vec[Listener] listeners
    uint32_t holders            # references: the host's and the readers'
    int64_t differs_ms          # since when, by the group's time, wall clocks have said another date; 0 = they do not
    # Statistics of what this member evaluated as a leader.
    uint64_t keys_found
    uint64_t keys_absent
    uint64_t expired_keys
    uint64_t expired_fields
    uint64_t evicted_keys       # any thread reads it
    Uses uses
    Compaction compaction
    Savepoint before_request
    Share share                 # constant once the store is in use

cdef enum ApplyCode:
    APPLIED = 0
    APPLY_FULL = 1              # no memory: the member stops
    # An effect that this build does not know, or damage: the member stops, its data stays intact.
    APPLY_UNKNOWN = 2

cdef Store* store_new(uint64_t limit_bytes) noexcept nogil         # with one holder; null without memory
cdef Store* store_retain(Store* store) noexcept nogil              # any thread that holds it
cdef void store_release(Store* store) noexcept nogil               # any thread; the last one frees it

# ---- any member

# A committed entry, in order. One that was evaluated here, in this term, is only published.
cdef ApplyCode store_apply(Store* store, uint64_t index, uint64_t term, const char* entry, uint64_t size) noexcept nogil
# See `Evaluation.apply_together`. `versions` receives the version after each entry that was applied.
cdef size_t store_apply_together(
    Store* store, const Committed* entries, size_t count, int64_t deadline_ns, uint64_t* versions) noexcept nogil
cdef uint64_t store_digest(const Store* store) noexcept nogil      # of everything applied so far

# The group's time, by which a reader may find that a key has expired before the state says so. Any thread.
cdef int64_t store_time_ms(const Store* store) noexcept nogil
cdef int64_t group_time_ms(const Shared* shared) noexcept nogil    # the same in any process that maps the store
# Sets the group's time to the lease clock plus `ahead_ns`.
cdef void store_set_clock(Store* store, int64_t ahead_ns) noexcept nogil
# The date at that instant: Unix time as the group sees it.
cdef inline int64_t date_of(const Root* root, int64_t time_ms) noexcept nogil:
    return time_ms + root.offset_ms

# Takes the memory settings in force from the head. False: it has changes that do not hold for this member.
cdef bint store_follow_settings(Store* store) noexcept nogil

# The limit in force, or less where large values would exhaust the addresses first: they take up to twice their size of those.
cdef inline uint64_t reachable_limit(uint64_t max_bytes, uint64_t addresses, uint64_t unusable) noexcept nogil:
    return min(max_bytes, max(max_bytes, addresses // 8 * 7, unusable + 1) - unusable)

cdef inline uint64_t store_limit(const Store* s) noexcept nogil:
    return reachable_limit(s.max_bytes, s.space.addresses, s.space.unusable)

# Beyond this much memory in use, the old states that readers keep make even an evicting store full.
cdef uint64_t kept_states_limit(uint64_t max_bytes, uint64_t former_bytes) noexcept nogil
# A bounded step of freeing and of returning memory to the system. True: there is more to do.
cdef bint store_tidy(Store* store, uint32_t limit) noexcept nogil

cdef bint store_listen(Store* store, const Listener* listener) noexcept nogil
cdef void store_listen_no_more(Store* store, const void* self) noexcept nogil
# Tells the listeners that a snapshot replaced the state, so that any key may have changed.
cdef void store_replaced(Store* store) noexcept nogil

# ---- a leader

# Begins evaluation. All inherited entries must be applied.
cdef void store_lead(Store* store, uint64_t term, uint64_t applied) noexcept nogil
# Ends evaluation when leadership is lost or handed over, and forgets the head.
cdef void store_follow(Store* store) noexcept nogil
# The voters' wall clocks say `wall_ms` at this instant of the group's time. When that has differed from the date for long
# enough, the date is moved, by a separate atomic write.
cdef void store_follow_date(Store* store, int64_t now_ms, int64_t wall_ms) noexcept nogil
# Begins an atomic write at the group's time. Its changes are logged together, and `store_undo` reverts all of them.
cdef void store_atomic_write(Store* store, int64_t now_ms, Savepoint* into) noexcept nogil
cdef void store_undo(Store* store, const Savepoint* to) noexcept nogil
# Whether the current atomic write has changed anything.
cdef bint store_changed(const Store* store) noexcept nogil
# Whether writes that could make the store larger are refused.
cdef bint store_is_full(const Store* store) noexcept nogil
# A live key of the head, or null. It removes an expired key, and a hash whose fields have all expired; `ok` is False if
# there is no memory for that. A hash that it returns may have expired fields.
cdef Item* store_key(Store* store, unsigned int database, Key key, bint* ok) noexcept nogil
# Removes an expired key and emits its event. `key` may point into the item. False: there is no room.
cdef bint store_expire(Store* store, uint32_t database, Key key) noexcept nogil
# The same for one expired field of a hash. Neither name may point into the state.
cdef bint store_expire_field(Store* store, uint32_t database, Key key, Key field) noexcept nogil
# The same for the first `count` fields that have expired. If these are all its fields, that takes one step.
cdef bint store_expire_fields(Store* store, uint32_t database, Key key, uint64_t count) noexcept nogil
# Logs the time if a key of the database has expired since the logged time, so that the head alone says which keys are live.
cdef bint store_confirm_expiries(Store* store, uint32_t database) noexcept nogil
# Undoes the last request if it has made an entry too large that earlier requests had begun. Returns whether it did.
cdef bint store_withdraw(Store* store) noexcept nogil
# What was changed since the last entry, for the log; null when that is nothing (`failed` False) or without memory.
# Call it once, and then `store_logged` or `store_refused`.
cdef Blob* store_entry(Store* store, bint* failed) noexcept nogil
cdef uint64_t store_entry_bytes(const Store* store) noexcept nogil
# The log accepted the entry at this index. / It refused: all atomic writes since the last accepted entry are undone.
cdef bint store_logged(Store* store, uint64_t index) noexcept nogil
cdef void store_refused(Store* store) noexcept nogil
