# Versions: the states of a store that exist at once, their readers, and the reclamation of their memory.
#
#     head        the state that the writer is changing: every atomic write increments `version`
#     sealed      states after uncommitted log entries; the head can be rolled back to any of them
#     published   the newest committed state; the only one that readers see
#
# A *block* is a node or an item, and its *birth* is the version that created it. A block that was born at or after the
# `min_fresh_version` is *fresh*: it belongs only to the head, so it is changed in place and freed at once. An older block
# is copied, and the original is *retired*: kept until no state that contains it can be read.
#
# A reader *pins*: it writes the newest version into a slot, and then loads the published *root*, the record of a state's
# trees. Until the reader unpins, no block of this root or of a later one is freed. Pins are short. A reader that takes longer
# *holds* a root that it has pinned. A retired block is then kept by the newest hold that contains it. When that hold ends,
# the block is freed, or passed to the next older hold (as file systems do with the blocks of snapshots). Only committed
# states are pinned and held.
#
# Version numbers are the same on all members. A leader that rolls its head back reuses the numbers for other atomic
# writes, after freeing everything that the undone writes created.
#
# One thread writes. Any thread may pin and hold.
#
# Freeing is incremental, because a dropped tree, a slow reader or an old hold can leave any number of blocks to free. A commit
# frees about as many blocks as it has changed, so that the backlog does not grow under writes. `versions_reclaim` frees the
# rest, up to a limit for each call.

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t
from libcpp cimport bool as cbool
from libcpp.atomic cimport atomic

from tenure._core.vec cimport Vec
from tenure._store.tree.block_queue cimport BlockQueue


cdef extern from "tenure/_store/tree/versions.hpp" namespace "tenure" nogil:
    const int READERS
    const uint32_t TOUCHED_SLOTS
    const uint64_t NO_VERSION
    const uint64_t REVOKED
    cdef cppclass ReaderSlot:
        atomic[uint64_t] version
    cdef cppclass Slots:
        atomic[uint32_t] used
        atomic[cbool] has_max_age_reader
        ReaderSlot readers[128]
    cdef cppclass Shared:
        atomic[uint32_t] published
        atomic[uint64_t] newest
        atomic[int64_t] ahead_ns
        atomic[int64_t] fresh_ns
        atomic[double] slowest_rate
        atomic[cbool] is_behind_answers
        Slots slots
        atomic[int64_t] received
        atomic[int64_t] barrier
        atomic[int64_t] received_time_ms
        atomic[int64_t]* touched
    cdef cppclass HoldsLock:
        atomic[uint32_t] changes
    bint slot_is_intact(const ReaderSlot* slot) noexcept
    void full_memory_fence() noexcept


cdef struct Hold:
    Root root                         # the state; its trees may be read by any thread until `hold_end`
    BlockQueue[uint64_t] kept_blocks  # retired blocks that this state still contains, and that must not be freed yet
    # the writer has copied this hold to `Versions.seen_holds`, and may have added blocks to `kept_blocks`
    bint seen_by_writer
    bint is_released

cdef struct SealedState:
    Root* record                # the state's root, allocated in the space; readers see this record after the commit
    uint64_t retired_end        # the end position of `Versions.retired_blocks` when the state was sealed

cdef struct ReplacedRoot:
    uint32_t record             # the offset of a root that was published earlier
    uint64_t version            # the record may be freed once no pin is below this version

cdef struct RetiredBatch:
    # Says when a batch of retired blocks left the head: the blocks in `Versions.retired_blocks` before position `retired_end`
    # are in no state of `version` or later.
    uint64_t version
    uint64_t retired_end

cdef struct ReclamationTask:
    uint64_t retired_block
    uint64_t removed_in         # the first version whose state no longer contains the block `retired_block`
    # In a rollback, the version being restored: blocks created up to that version are still in use, and are not freed.
    # Otherwise 0.
    uint64_t keep_up_to

cdef struct Versions:
    Space* space                    # the allocator, which other `Versions` structs may share
    char* base                      # the space's first address
    Root head
    uint64_t min_fresh_version
    Shared* shared                  # the atomic words that the writer shares with readers; allocated in the space
    HoldsLock* holds_lock
    Vec[Hold*] holds                # sorted by version; guarded by the mutex of `HoldsLock`
    Vec[Hold*] seen_holds           # the writer's copy of `holds`
    Vec[Hold*] ended_holds          # ended holds, whose kept blocks are still to be freed or passed to older holds
    uint32_t seen_hold_changes      # the value of `holds_lock.changes` when the writer last updated `seen_holds`
    Vec[SealedState] sealed_states  # the states from `versions_seal`; those from index `first_uncommitted` on are uncommitted
    size_t first_uncommitted
    BlockQueue[uint64_t] retired_blocks
    # The total size of all nodes and items that were ever retired one by one, not as part of a whole tree. The blobs and
    # collections that those items refer to are not counted.
    uint64_t retired_bytes
    BlockQueue[RetiredBatch] retired_batches
    Vec[ReclamationTask] tasks      # a stack of the parts of dropped trees that are still to be freed
    uint64_t committed_version      # version of the published root
    uint64_t committed_retired_end  # `SealedState.retired_end` of the published root
    BlockQueue[ReplacedRoot] replaced_roots
    uint64_t oldest_pinned          # no reader had pinned a version below this one when the writer last scanned their slots
    uint64_t changes_at_commit      # the value of `block_change_count` at the last commit
    bint failed                     # an allocation that must not fail has failed: the member must stop
    bint was_refused                # a memory limit refused a change of the current write; see `store_lacked_memory`
    # Null unless other processes read the space. Called after each commit and before anything is freed. Returns the oldest
    # version that those processes have pinned, and begins or ends the holds that those processes have asked for.
    uint64_t (*scan_external_pins)(void* exporter) noexcept nogil
    void* exporter
    # Null unless other processes read the space. Sets `has_max_age_reader` in `shared.slots` if any of them has set its own.
    void (*gather_max_age_readers)(void* exporter) noexcept nogil

cdef struct Savepoint:
    Root root
    uint64_t min_fresh_version
    uint64_t retired_end


cdef Versions* versions_new(Space* space) noexcept nogil       # publishes an empty state; null if out of memory
cdef void versions_free(Versions* v) noexcept nogil            # call once there are no readers; does not free the space

# ---- functions only for the writer thread

# Whether there is enough memory for a change that allocates `bytes` and touches `steps` keys. If so, the change cannot
# fail.
cdef bint versions_reserve(Versions* v, uint64_t bytes, uint32_t steps) noexcept nogil
cdef inline bint is_fresh(const Versions* v, uint64_t birth) noexcept nogil:
    return birth >= v.min_fresh_version
# Counts the blocks allocated or retired so far. The increase since the previous commit is the number of blocks that a
# commit may free.
cdef inline uint64_t block_change_count(const Versions* v) noexcept nogil:
    return v.space.allocations + v.retired_blocks.end
# These retire a node, an item or a whole tree that the writer has removed from the head: it is freed once no reader can
# reach it. With `inside`, an item's collection is retired along with the item.
cdef void retire_node(Versions* v, Node* node) noexcept nogil
cdef void retire_item(Versions* v, Item* item, bint inside) noexcept nogil
cdef void retire_tree(Versions* v, uint32_t root) noexcept nogil
# Registers a relocated copy of an item. The copy keeps the original's `birth` version. A rollback frees only blocks
# with a newer `birth`, so it would leak an unregistered copy.
cdef void versions_register_copy(Versions* v, Item* copy) noexcept nogil
# `versions_save` takes a savepoint of the head, and `versions_roll_back` rolls the head back to it.
cdef void versions_save(Versions* v, Savepoint* into) noexcept nogil
cdef void versions_roll_back(Versions* v, const Savepoint* to) noexcept nogil
# Records the head as the state after log entry `index`, for a later commit or rollback. If out of memory, returns False
# and changes nothing.
cdef bint versions_seal(Versions* v, uint64_t index) noexcept nogil
# Commits the states that were sealed up to entry `index`, and publishes the newest to readers. False if there is none.
cdef bint versions_commit(Versions* v, uint64_t index) noexcept nogil
# Discards the uncommitted states after log entry `index`, and rolls the head back to the newest remaining state.
cdef void versions_discard_after(Versions* v, uint64_t index) noexcept nogil
# Frees up to `limit` nodes and items that no reader can reach. Returns True if more are left to free.
cdef bint versions_reclaim(Versions* v, uint32_t limit) noexcept nogil

# ---- functions for readers, on any thread

# Pins the newest version in a free slot, and returns the slot's number. Load `published` afterwards, with seq_cst.
cdef int32_t slots_pin(Slots* slots, const Shared* shared) noexcept nogil
# like `slots_pin`, but returns -1 instead of waiting for a free slot
cdef int32_t slots_try_pin(Slots* slots, const Shared* shared) noexcept nogil
# Returns the oldest pinned version, or NO_VERSION or REVOKED if nothing is pinned.
cdef uint64_t slots_oldest_version(const Slots* slots) noexcept nogil
# Pins and returns the published state. It stays readable until versions_unpin is called with `slot`.
cdef const Root* versions_pin(Versions* v, int32_t* slot) noexcept nogil
cdef void versions_unpin(Versions* v, int32_t slot) noexcept nogil
# Begins a hold, which keeps the state `root` readable until `hold_end`. The caller must have pinned the root, or be the
# writer and have just published it. Returns null if out of memory.
cdef Hold* versions_hold(Versions* v, const Root* root) noexcept nogil
cdef void hold_end(Versions* v, Hold* hold) noexcept nogil      # the caller must not use `hold` afterwards

cdef StoredBlob* blob_of_item(const char* base, const Item* item) noexcept nogil
