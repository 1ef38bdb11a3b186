"""Target `roster`: merges two rosters, the only data accepted from unknown peers. Thread-safe.

The input is the first roster's length (2 bytes), then both rosters. A malformed roster must change nothing. A valid one must
round-trip, and each address must split into host and port. Merging must be idempotent, and commutative unless the rosters
conflict for the same start counter and log index.
"""

from libc.stdint cimport uint16_t, uint32_t, uint64_t
from libc.stdlib cimport free
from libc.string cimport memcmp, memset, strlen

from tenure._core.vec cimport Vec
from tenure._host.state.compiled cimport (
    MAX_ROSTER_MEMBERS, ROSTER_ADDRESS_BYTES, ROSTER_CHANGED, ROSTER_FULL, ROSTER_MALFORMED, ROSTER_UNCHANGED, Roster,
    RosterCode, RosterEntry, roster_encode, roster_find, roster_merge, roster_release, roster_split_address,
)


cdef bint same_roster(const Roster* one, const Roster* other) noexcept nogil:
    return one.entries.size == other.entries.size and (one.entries.size == 0 or memcmp(
        one.entries.data, other.entries.data, one.entries.size * sizeof(RosterEntry)) == 0)


cdef bint has_address_conflict(const Roster* one, const Roster* other) noexcept nogil:
    cdef const RosterEntry* found
    cdef size_t i
    for i in range(one.entries.size):
        found = roster_find(other, one.entries.data[i].id)
        if (found != NULL and found.index == one.entries.data[i].index
                and found.start_counter == one.entries.data[i].start_counter
                and memcmp(found.address, one.entries.data[i].address, ROSTER_ADDRESS_BYTES) != 0):
            return True
    return False


cdef const char* check_roster(const Roster* roster) noexcept nogil:
    cdef char host[ROSTER_ADDRESS_BYTES]
    cdef uint16_t port
    cdef uint64_t before = 0
    cdef size_t i
    if roster.entries.size > MAX_ROSTER_MEMBERS:
        return b"more members than a roster has"
    for i in range(roster.entries.size):
        if roster.entries.data[i].id <= before:
            return b"a roster out of order"
        before = roster.entries.data[i].id
        if roster.entries.data[i].address[0] != 0:
            port = 0
            roster_split_address(&roster.entries.data[i], host, &port)
            if port == 0 or strlen(host) == 0:
                return b"an address without host or port"
    return NULL


cdef const char* check_single_merge(Roster* roster, const char* data, uint32_t size, RosterCode code) noexcept nogil:
    """Check a merge into an empty roster."""
    cdef Vec[char] out
    cdef const char* violation = NULL
    if code == ROSTER_FULL:
        return NULL
    if code == ROSTER_MALFORMED or code == ROSTER_UNCHANGED:
        if roster.entries.size != 0 or roster.revision != 0:
            return b"what was refused, or said nothing, changed something"
        return NULL
    violation = check_roster(roster)
    if violation != NULL:
        return violation
    memset(&out, 0, sizeof(out))
    if roster_encode(roster, &out) and (out.size != size or memcmp(out.data, data, size) != 0):
        violation = b"a roster has two encodings"
    out.release()
    if violation == NULL and roster_merge(roster, data, size) != ROSTER_UNCHANGED:
        violation = b"the same roster is news twice"
    return violation


cdef const char* check_mutual_merge(
        Roster* one, Roster* other, const char* first, uint32_t first_size, const char* second, uint32_t second_size
) noexcept nogil:
    cdef bint conflict = has_address_conflict(one, other)
    cdef const char* violation
    if roster_merge(one, second, second_size) == ROSTER_FULL or roster_merge(other, first, first_size) == ROSTER_FULL:
        return NULL
    violation = check_roster(one)
    if violation == NULL:
        violation = check_roster(other)
    if violation == NULL and not conflict and not same_roster(one, other):
        violation = b"two hosts that exchanged rosters disagree"
    return violation


cdef const char* fuzz_roster(const char* data, size_t size, uint64_t* accepted) noexcept nogil:
    cdef Cursor cursor
    cdef Roster one, other
    cdef RosterCode code_one, code_other
    cdef uint32_t first_size, second_size
    cdef char* first
    cdef char* second
    cdef const char* violation = NULL
    cursor.at, cursor.end = data, data + size
    first_size = read_u16(&cursor)
    first_size = min(first_size, <uint32_t>bytes_left(&cursor))
    second_size = <uint32_t>bytes_left(&cursor) - first_size
    first = exact_copy(cursor.at, first_size)
    second = exact_copy(cursor.at + first_size, second_size)
    memset(&one, 0, sizeof(one))
    memset(&other, 0, sizeof(other))
    if first != NULL and second != NULL:
        code_one = roster_merge(&one, first, first_size)
        code_other = roster_merge(&other, second, second_size)
        accepted[0] += (code_one == ROSTER_CHANGED) + (code_other == ROSTER_CHANGED)
        violation = check_single_merge(&one, first, first_size, code_one)
        if violation == NULL:
            violation = check_single_merge(&other, second, second_size, code_other)
        if violation == NULL and code_one == ROSTER_CHANGED and code_other == ROSTER_CHANGED:
            violation = check_mutual_merge(&one, &other, first, first_size, second, second_size)
    roster_release(&one)
    roster_release(&other)
    free(first)
    free(second)
    return violation
