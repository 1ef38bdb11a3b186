"""Sorts the fields of encoded tables, so that `cjson` and `cmsgpack` always give the same bytes for equal tables.

An encoder writes a table's fields to `Interpreter.text` in LuaJIT's order, which depends on random string ids, and records
each with `add_field`. `sort_fields` then rearranges those bytes: numeric keys in ascending order, strings by their bytes, and
any other keys by their encoding.

The records of nested tables form a stack in `Interpreter.fields`, so a Lua error leaves nothing to free. They point into Lua
strings, so an encoder must not call anything that runs the garbage collector, which could remove a weak table's keys.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy

from tenure._store.tree.compiled cimport Key, key_compare

cdef enum:
    MAX_KEPT_FIELDS = 4096      # a larger buffer of fields is freed after the script
    MAX_INSERTION_SORT_FIELDS = 12
    SORTED_BYTES_PER_STEP = 256  # comparing or moving this many bytes counts as one step towards the time limit


cdef inline uint64_t number_sort_head(double number) noexcept nogil:
    """Return an integer that sorts like `number`."""
    cdef uint64_t bits, sign = <uint64_t>1 << 63
    memcpy(&bits, &number, sizeof(bits))
    return ~bits if bits & sign else bits | sign


cdef void add_field(State* L, Interpreter* i, size_t offset) noexcept nogil:
    """Record the field that was just written to `i.text`, starting at `offset`. Its key must be on top of the stack."""
    cdef int type = lua.type(L, -1)
    cdef size_t key_size = 0
    cdef Field* field = i.fields.extend(1)
    if field == NULL:
        lua.raise_(L, b"not enough memory")
    field.kind = FIELD_STRING if type == LUA_STRING else FIELD_NUMBER if type == LUA_NUMBER else FIELD_OTHER
    field.head = number_sort_head(lua.tonumber(L, -1)) if type == LUA_NUMBER else 0
    field.key = lua.tolstring(L, -1, &key_size) if type == LUA_STRING else <const char*>NULL
    field.key_size = <uint32_t>key_size
    field.offset = <uint32_t>offset
    field.size = <uint32_t>(i.text.size - offset)


cdef uint32_t shared_key_prefix_size(State* L, Interpreter* i, const Field* fields, size_t count) noexcept nogil:
    """Return the length of the prefix that all string keys share."""
    cdef const char* first = NULL
    cdef uint32_t shared = 0, same
    cdef size_t at
    for at in range(count):
        if fields[at].kind != FIELD_STRING:
            continue
        if first == NULL:
            first, shared = fields[at].key, fields[at].key_size
            continue
        same = 0
        while same < min(shared, fields[at].key_size) and first[same] == fields[at].key[same]:
            same += 1
        shared = same
        if shared == 0:
            break
        count_work(L, i, 1 + shared // SORTED_BYTES_PER_STEP)
    return shared


cdef void set_string_heads(Field* fields, size_t count, uint32_t prefix_size) noexcept nogil:
    """Make the 8 bytes after the shared prefix each string's head, so that most comparisons need not read the string."""
    cdef uint64_t head
    cdef uint32_t offset
    cdef size_t at
    for at in range(count):
        if fields[at].kind == FIELD_STRING:
            head = 0
            for offset in range(min(fields[at].key_size - prefix_size, <uint32_t>8)):
                head |= <uint64_t><uint8_t>fields[at].key[prefix_size + offset] << (56 - 8 * offset)
            fields[at].head = head


cdef inline Key field_sort_key(const Interpreter* i, const Field* field) noexcept nogil:
    if field.kind == FIELD_STRING:
        return Key(field.key, field.key_size)
    return Key(i.text.data + field.offset, field.size)


cdef inline bint field_precedes(State* L, Interpreter* i, const Field* a, const Field* b) noexcept nogil:
    cdef Key one, other
    if a.kind != b.kind:
        return a.kind < b.kind
    if a.head != b.head:
        return a.head < b.head
    one, other = field_sort_key(i, a), field_sort_key(i, b)
    count_work(L, i, 1 + min(one.size, other.size) // SORTED_BYTES_PER_STEP)
    return key_compare(one, other) < 0


cdef void insertion_sort_fields(State* L, Interpreter* i, Field* fields, size_t count) noexcept nogil:
    cdef Field moved
    cdef size_t sorted_count, at
    for sorted_count in range(1, count):
        moved = fields[sorted_count]
        at = sorted_count
        while at and field_precedes(L, i, &moved, &fields[at - 1]):
            fields[at] = fields[at - 1]
            at -= 1
        fields[at] = moved


cdef void merge_sort_fields(State* L, Interpreter* i, Field* fields, size_t count, Field* scratch) noexcept nogil:
    """Sort `fields`, using `count // 2` fields of `scratch`. Unlike `qsort`, this may be interrupted by a Lua error."""
    cdef size_t half = count // 2, left = 0, right = half, at = 0
    if count <= MAX_INSERTION_SORT_FIELDS:
        insertion_sort_fields(L, i, fields, count)
        return
    merge_sort_fields(L, i, fields, half, scratch)
    merge_sort_fields(L, i, fields + half, count - half, scratch)
    count_work(L, i, <uint32_t>count)
    memcpy(scratch, fields, half * sizeof(Field))
    while left < half:
        if right < count and field_precedes(L, i, &fields[right], &scratch[left]):
            fields[at] = fields[right]
            right += 1
        else:
            fields[at] = scratch[left]
            left += 1
        at += 1


cdef void rearrange_text(State* L, Interpreter* i, const Field* fields, size_t count, size_t begin) noexcept nogil:
    """Put the encoded fields, which fill `i.text` from `begin` to its end, into the order of `fields`."""
    cdef size_t size = i.text.size - begin, at
    cdef char* copy = i.text.extend(size)
    cdef char* into
    if copy == NULL:
        lua.raise_(L, b"not enough memory")
    into = i.text.data + begin
    memcpy(copy, into, size)
    for at in range(count):
        memcpy(into, copy + (fields[at].offset - begin), fields[at].size)
        into += fields[at].size
    i.text.size -= size
    count_work(L, i, <uint32_t>(size // SORTED_BYTES_PER_STEP))


cdef void sort_fields(State* L, Interpreter* i, size_t first) noexcept nogil:
    """Sort the encoded fields that were recorded since `i.fields` had `first` records, and remove their records."""
    cdef size_t count = i.fields.size - first, begin
    cdef Field* fields
    if count > 1:
        if i.fields.extend(count // 2) == NULL:
            lua.raise_(L, b"not enough memory")
        fields = i.fields.data + first
        begin = fields[0].offset
        set_string_heads(fields, count, shared_key_prefix_size(L, i, fields, count))
        merge_sort_fields(L, i, fields, count, fields + count)
        rearrange_text(L, i, fields, count, begin)
    i.fields.size = first
