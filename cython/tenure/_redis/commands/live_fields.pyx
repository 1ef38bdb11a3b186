"""Finds, counts and lists the live fields of a hash."""

from libc.stdint cimport int64_t, uint32_t
from libc.string cimport memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport Call, confirm_time, has_expired, record_write_result
from tenure._store.state.compiled cimport (
    TYPE_HASH, Element, ElementWalk, element_find, elements_count, elements_tree, expired_fields_count, field_expiries_find,
    field_expiry, store_expire_field, walk_element, walk_first, walk_next, walk_select,
)
from tenure._store.tree.compiled cimport BY_KEY, SORT_PREFIX_BYTES, Key, field_expiry_keyspace, item_key, key_compare, tree_rank

cdef extern from "<algorithm>" namespace "std" nogil:
    void sort_fields "std::sort"(Element* first, Element* last, bint (*is_before)(Element a, Element b) noexcept nogil) noexcept

cdef enum:
    VISITS_PER_SEARCH = 32      # one lookup by index costs about as much as walking over this many fields


# ------------------------------------------------------------------------------------------------------------ by name

cdef inline const Item* field_expiries_of(const Call* c, const Item* hash) noexcept nogil:
    return field_expiries_find(c.base, c.root, c.database, item_key(hash, BY_KEY))


cdef inline bint is_expired_field(Call* c, const Item* hash, Key field) noexcept nogil:
    return (
        c.root.databases[field_expiry_keyspace(c.database)].keys != 0
        and has_expired(c, field_expiry(c.base, field_expiries_of(c, hash), field)))


cdef bint peek_field(Call* c, const Item* hash, Key field, Element* element) noexcept nogil:
    """Finds a live field, and changes no key. `hash` may be null."""
    return hash != NULL and element_find(c.base, hash, field, element) and not is_expired_field(c, hash, field)


cdef bint find_field_for_write(Call* c, const Item* hash, Key field, Element* element) noexcept nogil:
    """Like `peek_field`, for a command that writes to `hash`, which must be its first key. An expired field is removed,
    which may move the hash. If the removal runs out of memory, `c.store_full` is set.
    """
    if hash == NULL or not element_find(c.base, hash, field, element):
        return False
    if not is_expired_field(c, hash, field):
        return True
    record_write_result(c, store_expire_field(c.store, c.database, c.arguments[1], field))
    return False


# ---------------------------------------------------------------------------------------------------------- by number

cdef LiveFields find_live_fields(Call* c, const Item* hash) noexcept nogil:
    """Counts the live fields. A read may become `undecided`. `hash` may be null."""
    cdef LiveFields live = LiveFields(hash, NULL, 0, 0)
    if hash == NULL:
        return live
    if hash.type == TYPE_HASH:
        live.expiries = field_expiries_of(c, hash)
        live.expired_count = expired_fields_count(c.base, live.expiries, c.now_ms)
    if live.expired_count and live.expired_count != expired_fields_count(c.base, live.expiries, <int64_t>c.root.time_ms):
        confirm_time(c)
    live.count = elements_count(c.base, hash) - live.expired_count
    return live


cdef inline Element element_at(const char* base, const Item* item, uint64_t rank) noexcept nogil:
    cdef Element element
    cdef ElementWalk w
    walk_select(&w, base, item, rank)
    walk_element(&w, &element)
    return element


cdef inline Key expiry_field_name(Element member) noexcept nogil:
    return Key(member.key.bytes + SORT_PREFIX_BYTES, member.key.size - SORT_PREFIX_BYTES)


cdef uint64_t count_ttls_before(const char* base, const Item* expiries, Key field) noexcept nogil:
    """The number of fields that have a TTL and sort before `field`."""
    cdef uint32_t tree = elements_tree(expiries)
    cdef uint64_t count = 0
    cdef Element member
    cdef ElementWalk w
    if tree:
        return tree_rank(base, tree, field)
    walk_first(&w, base, expiries)
    while walk_element(&w, &member):
        count += key_compare(expiry_field_name(member), field) < 0
        walk_next(&w)
    return count


cdef Element persistent_field_at(const char* base, const LiveFields* live, uint64_t number) noexcept nogil:
    """The field at index `number` among the fields without a TTL.

    No tree lists those fields. So a binary search finds the last field that has `number` of them before it.
    """
    cdef uint64_t low = number, high = number + elements_count(base, live.expiries), middle
    while low < high:
        middle = (low + high + 1) // 2
        if middle - count_ttls_before(base, live.expiries, element_at(base, live.hash, middle).key) <= number:
            low = middle
        else:
            high = middle - 1
    return element_at(base, live.hash, low)


cdef Element live_field_at(const Call* c, const LiveFields* live, uint64_t number) noexcept nogil:
    """Returns the live field at index `number`, which must be below `count`. If the hash has expired fields, the indexes
    do not follow the order of the names.
    """
    cdef Element element
    if live.expired_count == 0:
        return element_at(c.base, live.hash, number)
    cdef uint64_t with_ttl = elements_count(c.base, live.expiries) - live.expired_count
    if number >= with_ttl:
        return persistent_field_at(c.base, live, number - with_ttl)
    element_find(c.base, live.hash, expiry_field_name(element_at(c.base, live.expiries, live.expired_count + number)), &element)
    return element


cdef bint is_listing_faster(const LiveFields* live, uint64_t wanted) noexcept nogil:
    """Whether `list_live_fields` is faster than `wanted` calls of `live_field_at`."""
    return live.expired_count != 0 and wanted > min(live.count, (live.count + live.expired_count) // VISITS_PER_SEARCH)


cdef bint field_name_less(Element a, Element b) noexcept nogil:
    return key_compare(a.key, b.key) < 0


cdef Vec[Element] list_live_fields(Call* c, const LiveFields* live) noexcept nogil:
    """Returns all live fields, sorted by name. The caller releases the vector. If out of memory, the vector is empty and
    `c.out_of_memory` is set.
    """
    cdef Vec[Element] fields
    cdef Element element
    cdef uint64_t number
    cdef ElementWalk w
    memset(&fields, 0, sizeof(fields))
    if not fields.reserve(live.count):
        c.out_of_memory = True
    elif live.count * VISITS_PER_SEARCH < live.expired_count:
        for number in range(live.count):
            fields.push(live_field_at(c, live, number))
        sort_fields(fields.data, fields.data + fields.size, field_name_less)
    else:
        walk_first(&w, c.base, live.hash)
        while walk_element(&w, &element):
            if live.expired_count == 0 or not 0 < field_expiry(c.base, live.expiries, element.key) <= c.now_ms:
                fields.push(element)
            walk_next(&w)
    return fields
