"""Gathers and sorts the members of many sets; see `many_sets.pxd`."""

from libc.stdint cimport uint64_t
from libc.string cimport memset

from tenure._redis.compiled cimport Call
from tenure._redis.encodings.compiled cimport member_of
from tenure._store.state.compiled cimport (
    TYPE_SORTED_SET, Element, Walk, element_find, elements_count, walk_element, walk_first, walk_next,
)
from tenure._store.tree.compiled cimport key_compare

ctypedef bint (*Relation)(Key a, Key b) noexcept nogil

cdef extern from "<algorithm>" namespace "std" nogil:
    void sort_sets "std::sort"(Item** begin, Item** end) noexcept
    Item** unique_sets "std::unique"(Item** begin, Item** end) noexcept
    void sort_keys "std::sort"(Key* begin, Key* end, Relation before) noexcept
    bint binary_search(const Key* begin, const Key* end, Key key, Relation before) noexcept


cdef bint key_precedes(Key a, Key b) noexcept nogil:
    return key_compare(a, b) < 0


cdef inline uint64_t size_of(Call* c, const Item* item) noexcept nogil:
    return elements_count(c.base, item) if item != NULL else 0


cdef void drop_repeated_sets(Vec[Item*]* sets) noexcept nogil:
    """Removes duplicates from `sets`, which may reorder them. Does nothing for up to FEW_SETS sets."""
    if sets.size > FEW_SETS:
        sort_sets(sets.data, sets.data + sets.size)
        sets.size = <size_t>(unique_sets(sets.data, sets.data + sets.size) - sets.data)


cdef bint gather_members(Call* c, Vec[Item*]* sets, Vec[Key]* members) noexcept nogil:
    """Fills `members` with the sorted union. The members point into the sets. Returns False if out of memory."""
    cdef const Item* item
    cdef bint enough = True
    cdef Distinct distinct
    cdef Element element
    cdef Walk w
    cdef size_t i
    drop_repeated_sets(sets)
    distinct_init(&distinct)
    for i in range(sets.size):
        item = sets.data[i]
        if item == NULL:
            continue
        walk_first(&w, c.base, item)
        while enough and walk_element(&w, &element):
            enough = distinct_number(&distinct, member_of(&element) if item.type == TYPE_SORTED_SET else element.key) >= 0
            walk_next(&w)
    enough = enough and members.append(distinct.members.data, distinct.members.size)
    distinct_release(&distinct)
    sort_keys(members.data, members.data + members.size, key_precedes)
    return enough


cdef bint prepare_subtracted(Call* c, Subtracted* s, Item** sets, size_t count) noexcept nogil:
    """Fills `s` from all operands of a difference, including the first. Returns False if out of memory; otherwise the
    caller releases `s`.

    With many sets, gather those that are smaller than the first. A larger set costs less to search than to gather.
    """
    cdef uint64_t gathered_below = size_of(c, sets[0]) if count > FEW_SETS else 0
    cdef Vec[Item*] small
    cdef bint enough = True
    cdef size_t i
    memset(s, 0, sizeof(Subtracted))
    memset(&small, 0, sizeof(small))
    for i in range(1, count):
        if sets[i] != NULL:
            enough = enough and (small.push(sets[i]) if size_of(c, sets[i]) < gathered_below else s.sets.push(sets[i]))
    drop_repeated_sets(&s.sets)
    enough = enough and gather_members(c, &small, &s.members)
    small.release()
    if not enough:
        release_subtracted(s)
    return enough


cdef bint is_subtracted(Call* c, const Subtracted* s, Key member) noexcept nogil:
    cdef Element element
    cdef size_t i
    for i in range(s.sets.size):
        if element_find(c.base, s.sets.data[i], member, &element):
            return True
    return binary_search(s.members.data, s.members.data + s.members.size, member, key_precedes)


cdef void release_subtracted(Subtracted* s) noexcept nogil:
    s.sets.release()
    s.members.release()
