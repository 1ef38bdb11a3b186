# Checks a *read set*, the keys and ranges that a client has read, against a later state. Thread-safe.
#
# A read set is encoded as in a transaction's request (_store/transaction.pxd), from the version to the last range. The caller
# must keep the state from being freed. See docs/internals/design/0031-transactions-over-groups.md.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._store.tree.compiled cimport Item, Key, Reader, Root

cdef struct ReadSetWalk:
    # Iterates over a read set's keys, and then over its ranges.
    Reader reader
    uint64_t version
    uint64_t remaining          # how many keys are left, or with `is_range` how many ranges
    bint is_range
    Key first                   # the current key, or the first key of the current range
    Key end                     # the end of the current range; its bytes are null if there is none
    uint64_t count              # how many keys the client has found there

cdef enum Activity:
    # What has happened to a read set's keys between its version and a later state.
    ACTIVITY_NONE = 0
    ACTIVITY_UNSTOPPABLE = 1    # only what no turn holds back: expiries, and changes of keys that begin with "tenure:"
    ACTIVITY_ANY = 2            # other changes; or the journal cannot tell

cdef struct Validation:
    int64_t changed             # the position of the first read that has changed, keys before ranges; -1 if none has
    int64_t claimed             # the same for the first read that includes another transaction's claim
    Activity activity

cdef ReadSetWalk walk_read_set(Reader r) noexcept nogil
cdef bint next_read_set_read(ReadSetWalk* w) noexcept nogil      # False at the end, and if the read set is malformed

# Parses a request's reads, from the version to the last range, and checks them against the state `root`. Sets `changed` if
# a read has changed, and returns the number of reads before the first changed one. Keys that have expired by the time
# recorded in `root` count as absent.
cdef uint64_t count_unchanged_reads(
    const char* base, const Root* root, uint32_t database, Reader* r, bint* changed) noexcept nogil

# Returns the first claim on a read set of database 0, except those of the transaction `own`; null if there is none.
cdef const Item* find_read_set_claim(const char* base, const Root* root, Reader r, Key own, int64_t* position) noexcept nogil
# Checks a read set of database 0. Unlike `count_unchanged_reads`, this also notices a key that has come and gone.
# The read set is followed by a zero byte, and then by the id of the transaction whose claims are ignored, if any.
cdef Validation validate_read_set(const char* base, const Root* root, const Journal* journal, Reader* r) noexcept nogil
