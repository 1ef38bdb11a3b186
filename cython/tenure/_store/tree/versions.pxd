"""Versions: the states of a store that exist at once, their readers, and the reclamation of their memory.

    head        the state that the writer makes: every atomic write increments `version`
    sealed      states after entries of the log that are not committed yet; the head may go back to each of them
    published   the newest committed state; readers see it, and nothing else

    floor: what was born at or after it belongs only to the head, so it is changed in place and freed at once.
           Everything older is copied, and what the copy replaces is retired: kept until no state that has it can be read.

A reader *pins*: it writes the newest version into a slot and then takes the published root; nothing that this root or a
later one has is freed meanwhile. Pins are short. A reader that takes longer *holds* a root that it has pinned: then what
was retired and belongs to it is kept with the newest hold that has it, and later releases free it or hand it down to the
next older one (as file systems do with the blocks of snapshots). Only committed states are pinned and held.

Version numbers are the same on all members. A leader that forgets its head reuses them for other atomic writes, after
freeing everything that the forgotten ones created.

One thread writes. Pins and holds are any thread's.

Freeing goes in steps, because a tree that was dropped, a slow reader and an old hold each leave any amount of it. A commit
frees about as much as it has changed itself, so that what waits does not grow while others write; `versions_tidy` frees the
rest, as much as its caller says.
"""

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t
from libcpp.atomic cimport atomic

from tenure._core.vec cimport Vec
from tenure._store.tree.block_queue cimport BlockQueue
from tenure._store.tree.node cimport Blob, Item, Node, Root
from tenure._store.tree.space cimport Space


cdef extern from "tenure/_store/tree/versions.hpp" namespace "tenure" nogil:
    const int READERS
    const uint32_t TOUCHED_SLOTS
    const uint64_t NO_VERSION
    const uint64_t REVOKED
    cdef cppclass ReaderSlot:
        atomic[uint64_t] version
    cdef cppclass Slots:
        atomic[uint32_t] used
        ReaderSlot readers[128]
    cdef cppclass Shared:
        atomic[uint32_t] published
        atomic[uint64_t] newest
        atomic[int64_t] ahead_ns
        atomic[int64_t] fresh_ns
        atomic[double] slowest_rate
        Slots slots
        atomic[int64_t] received
        atomic[int64_t] barrier
        atomic[int64_t] received_time_ms
        atomic[int64_t]* touched
    cdef cppclass Gate:
        atomic[uint32_t] changes
    bint slot_is_intact(const ReaderSlot* slot) noexcept
    void fence_all() noexcept


cdef struct Hold:
    Root root                   # the state; its trees may be read by any thread until `hold_end`
    BlockQueue[uint64_t] kept   # blocks that were retired since, and are still a part of this state
    bint known                  # the writer knows it, and may have given it blocks to keep
    bint over

cdef struct Sealed:
    Root* record                # in the space: what readers will see
    uint64_t retired_end        # of the ring, when it was sealed

cdef struct Replaced:
    uint32_t record             # a root that was published
    uint64_t version            # of the one that took its place

cdef struct Mark:
    uint64_t version            # what was retired up to `retired_end` is no part of this version
    uint64_t retired_end

cdef struct ReclamationTask:
    uint64_t retired
    uint64_t gone               # the version that no longer had it
    uint64_t spare              # what was born up to here is left alone: it is a part of the head

cdef struct Versions:
    Space* space                # maybe shared with others
    char* base                  # of the space
    Root head
    uint64_t floor
    Shared* shared              # in the space
    Gate* gate
    Vec[Hold*] holds            # by version, under the gate
    Vec[Hold*] seen             # the writer's copy
    Vec[Hold*] ended            # no longer among them, and what they kept is still to be handed down or freed
    uint32_t changes            # the holds' change counter at the writer's last check
    Vec[Sealed] sealed          # from `sealed_from` on
    size_t sealed_from
    BlockQueue[uint64_t] retired
    uint64_t retired_bytes      # of all nodes and items that were ever retired one by one, without what is in them
    BlockQueue[Mark] marks
    Vec[ReclamationTask] tasks  # a stack: trees that were dropped, and how far they are taken apart
    uint64_t committed          # version of the published root
    uint64_t committed_retired  # its `retired_end`
    BlockQueue[Replaced] replaced
    uint64_t passed             # no pin was below this version at the last check
    uint64_t counted            # at the last commit: changes until then (`changes_made`)
    bint failed                 # memory ran out where it may not: the member must stop
    # Null unless other processes read the space. Called after each commit and before anything is freed: it returns the oldest
    # version that they have pinned, and brings their holds up to date.
    uint64_t (*pinned_elsewhere)(void* exporter) noexcept nogil
    void* exporter

cdef struct Savepoint:
    Root root
    uint64_t floor
    uint64_t retired_to


cdef Versions* versions_new(Space* space) noexcept nogil       # an empty state, published; null without memory
cdef void versions_free(Versions* v) noexcept nogil            # once there are no readers; the space stays

# ---- the writer

# Whether there is room for a change of `bytes` and `steps` keys. If so, the change cannot fail.
cdef bint versions_ready(Versions* v, uint64_t bytes, uint32_t steps) noexcept nogil
cdef inline bint is_fresh(const Versions* v, uint64_t birth) noexcept nogil:
    return birth >= v.floor
# Everything that was taken or retired so far: each commit frees as much as has come since the last one.
cdef inline uint64_t changes_made(const Versions* v) noexcept nogil:
    return v.space.taken + v.retired.end
# Retires what the head no longer uses. For an item, `inside` also retires the contents of its trees.
cdef void retire_node(Versions* v, Node* node) noexcept nogil
cdef void retire_item(Versions* v, Item* item, bint inside) noexcept nogil
cdef void retire_tree(Versions* v, uint32_t root) noexcept nogil
# Announces a new item of the head that has the birth of the item which it replaces, so that a rollback frees it all the same.
cdef void versions_note_copy(Versions* v, Item* copy) noexcept nogil
# From here on the head can return to what it is now.
cdef void versions_save(Versions* v, Savepoint* into) noexcept nogil
cdef void versions_return(Versions* v, const Savepoint* to) noexcept nogil
# Seals the head as the state after entry `index`. False without memory: nothing changed.
cdef bint versions_seal(Versions* v, uint64_t index) noexcept nogil
# The sealed state of that index is committed: readers see it. False: none was sealed for it.
cdef bint versions_commit(Versions* v, uint64_t index) noexcept nogil
# Rolls the sealed states and the head back to entry `index`.
cdef void versions_forget(Versions* v, uint64_t index) noexcept nogil
# Frees up to `limit` nodes and items that no reader can reach. True if there are more.
cdef bint versions_tidy(Versions* v, uint32_t limit) noexcept nogil

# ---- readers, any thread

# Pins the newest version in a free slot and returns its number. Load `published` afterwards, with seq_cst.
cdef int32_t slots_take(Slots* slots, const Shared* shared) noexcept nogil
cdef int32_t slots_try_take(Slots* slots, const Shared* shared) noexcept nogil      # -1 instead of waiting for a slot
cdef uint64_t slots_oldest(const Slots* slots) noexcept nogil   # NO_VERSION or REVOKED if nothing is pinned
# Pins and returns the published state. It stays readable until versions_unpin is called with `slot`.
cdef const Root* versions_pin(Versions* v, int32_t* slot) noexcept nogil
cdef void versions_unpin(Versions* v, int32_t slot) noexcept nogil
# Of a root that is pinned by the caller, or that the writer's own thread has just published. Null without memory.
cdef Hold* versions_hold(Versions* v, const Root* root) noexcept nogil
cdef void hold_end(Versions* v, Hold* hold) noexcept nogil      # the caller does not touch it again

cdef Blob* blob_of_item(const char* base, const Item* item) noexcept nogil
