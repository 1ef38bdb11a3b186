"""Gathers and sorts the members of many sets; see `many_sets.pxd`."""

from libc.stdint cimport uint64_t
from libc.string cimport memset

from tenure._redis.compiled cimport Call
from tenure._redis.encodings.compiled cimport member_of
from tenure._store.state.compiled cimport (
    TYPE_SORTED_SET, Element, ElementWalk, element_find, elements_count, walk_element, walk_first, walk_next,
)
from tenure._store.tree.compiled cimport key_compare

ctypedef bint (*Relation)(Key a, Key b) noexcept nogil

cdef extern from "<algorithm>" namespace "std" nogil:
    void sort_sets "std::sort"(Item** begin, Item** end) noexcept
    Item** unique_sets "std::unique"(Item** begin, Item** end) noexcept
    void sort_keys "std::sort"(Key* begin, Key* end, Relation before) noexcept
    bint binary_search(const Key* begin, const Key* end, Key key, Relation before) noexcept


cdef bint key_less(Key a, Key b) noexcept nogil:
    return key_compare(a, b) < 0


cdef inline uint64_t set_cardinality(Call* c, const Item* item) noexcept nogil:
    return elements_count(c.base, item) if item != NULL else 0


cdef void drop_repeated_sets(Vec[Item*]* sets) noexcept nogil:
    """Removes duplicates from `sets`, which may reorder them. Does nothing for up to MANY_SETS_THRESHOLD sets."""
    if sets.size > MANY_SETS_THRESHOLD:
        sort_sets(sets.data, sets.data + sets.size)
        sets.size = <size_t>(unique_sets(sets.data, sets.data + sets.size) - sets.data)


cdef bint gather_members(Call* c, Vec[Item*]* sets, Vec[Key]* members) noexcept nogil:
    """Fills `members` with the sorted union. The members point into the sets. Returns False if out of memory."""
    cdef const Item* item
    cdef bint enough = True
    cdef DistinctMembers distinct
    cdef Element element
    cdef ElementWalk w
    cdef size_t i
    drop_repeated_sets(sets)
    distinct_init(&distinct)
    for i in range(sets.size):
        item = sets.data[i]
        if item == NULL:
            continue
        walk_first(&w, c.base, item)
        while enough and walk_element(&w, &element):
            enough = distinct_intern(&distinct, member_of(&element) if item.type == TYPE_SORTED_SET else element.key) >= 0
            walk_next(&w)
    enough = enough and members.append(distinct.members.data, distinct.members.size)
    distinct_release(&distinct)
    sort_keys(members.data, members.data + members.size, key_less)
    return enough


cdef bint subtracted_sets_init(Call* c, SubtractedSets* s, Item** sets, size_t count) noexcept nogil:
    """Fills `s` from all operands of a difference, including the first. Returns False if out of memory; otherwise the
    caller releases `s`.

    With many sets, gather those that are smaller than the first. A larger set costs less to search than to gather.
    """
    cdef uint64_t gathered_below = set_cardinality(c, sets[0]) if count > MANY_SETS_THRESHOLD else 0
    cdef Vec[Item*] small
    cdef bint enough = True
    cdef size_t i
    memset(s, 0, sizeof(SubtractedSets))
    memset(&small, 0, sizeof(small))
    for i in range(1, count):
        if sets[i] != NULL:
            enough = enough and (small.push(sets[i]) if set_cardinality(c, sets[i]) < gathered_below else s.sets.push(sets[i]))
    drop_repeated_sets(&s.sets)
    enough = enough and gather_members(c, &small, &s.members)
    small.release()
    if not enough:
        subtracted_sets_release(s)
    return enough


cdef bint is_subtracted(Call* c, const SubtractedSets* s, Key member) noexcept nogil:
    cdef Element element
    cdef size_t i
    for i in range(s.sets.size):
        if element_find(c.base, s.sets.data[i], member, &element):
            return True
    return binary_search(s.members.data, s.members.data + s.members.size, member, key_less)


cdef void subtracted_sets_release(SubtractedSets* s) noexcept nogil:
    s.sets.release()
    s.members.release()
