# A *claim* marks a key of database 0 that a transaction over groups is about to write (_store/two_phase_commit.pyx).
#
# Nobody else reads, changes, expires or evicts a claimed key, whether or not the key exists. That holds even before the
# transaction is decided, because its client may already have placed it in the order of all transactions. See
# docs/internals/design/0031-transactions-over-groups.md.
#
#     state      the keyspace CLAIMS_KEYSPACE: key -> `Claim`. While it is empty, dumps and digests are those of older builds.
#
# The lookups are thread-safe, and `find_claim` terminates even under a revoked pin.

from libc.stdint cimport int64_t
from libc.string cimport memcpy

from tenure._core.literals cimport append_literal
from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport CLAIMS_KEYSPACE, Item, Key, Root

cdef enum:
    TRANSACTION_ID_BYTES = 16
    STUCK_CLAIM_MS = 250        # a commit takes milliseconds, so the transaction of an older claim must be stuck
    RECORD_PREFIX_BYTES = 4
    RECORD_KEY_BYTES = RECORD_PREFIX_BYTES + TRANSACTION_ID_BYTES

cdef struct Claim:
    char id[TRANSACTION_ID_BYTES]
    int64_t prepared_ms         # the group's time

cdef const Item* find_claim(const char* base, const Root* root, Key key) noexcept nogil      # null if the key is not claimed
# Returns the first claim with first <= key < end, except those of the transaction `own`, which may be empty. If `end.bytes` is
# null, there is no upper bound.
cdef const Item* find_claim_in_range(const char* base, const Root* root, Key first, Key end, Key own) noexcept nogil
cdef bint is_claim_of(const Item* claim, Key id) noexcept nogil
# The effect that claims a key, or releases it if `claim` is empty.
cdef bint put_claim(Head* h, Key key, Key claim) noexcept nogil


cdef inline bint has_claims(const Root* root) noexcept nogil:
    return root.databases[<int>CLAIMS_KEYSPACE].keys != 0


cdef inline bint is_claimed(const char* base, const Root* root, unsigned int database, Key key) noexcept nogil:
    return has_claims(root) and database == 0 and find_claim(base, root, key) != NULL


cdef inline Key transaction_record_key(const char* prefix, Key id, char* into) noexcept nogil:
    """Write the key of a transaction's record to `into`. Its record "part" exists exactly as long as its claims."""
    memcpy(into, prefix, RECORD_PREFIX_BYTES)
    memcpy(into + RECORD_PREFIX_BYTES, id.bytes, TRANSACTION_ID_BYTES)
    return Key(into, RECORD_KEY_BYTES)


cdef inline bint put_claim_refusal(Vec[char]* reply) noexcept nogil:
    """Append the Redis reply for `tenure.connect`, whose tasks share connections, and so must not wait at a member.

    Clients recognize the reply by its first five words.
    """
    return append_literal(
        reply,
        b"-TRYAGAIN a transaction over groups has claimed the key, or a transaction has its turn: "
        b"the command was not executed\r\n")
