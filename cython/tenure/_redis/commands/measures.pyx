"""TIME and MEMORY USAGE: what is read of the store as a whole, or of how it keeps a key."""

from libc.stdint cimport INT64_MAX, int64_t, uint64_t

from tenure._redis.call cimport (
    FLAG_FAST, FLAG_READ, GROUP_SERVER, Call, date_of_time, is_word, peek_key, say_array, say_bulk, say_integer, say_nil,
    say_syntax, spell_integer, take_integer,
)
from tenure._redis.table cimport declare
from tenure._store.elements cimport TYPE_STRING, Element, Walk, elements_count, is_packed, walk_element, walk_first, walk_next
from tenure._store.node cimport FORM_BLOB, Item, Key, item_bytes
from tenure._store.versions cimport blob_of_item

cdef enum:
    PLACE_BYTES = 8             # of an entry in a tree
    USUAL_SAMPLES = 5


cdef void say_digits(Call* c, int64_t number) noexcept nogil:
    cdef char digits[32]
    cdef Key spelled
    spelled.bytes = digits
    spelled.size = spell_integer(number, digits)
    say_bulk(c, spelled)


cdef void time(Call* c) noexcept nogil:
    say_array(c, 2)
    say_digits(c, date_of_time(c, c.now_ms) // 1000)
    say_digits(c, date_of_time(c, c.now_ms) % 1000 * 1000)


cdef uint64_t bytes_of_elements(Call* c, const Item* item, int64_t samples) noexcept nogil:
    """Measured on the first of them; 0 samples: on all."""
    cdef uint64_t count = elements_count(c.base, item), seen = 0, bytes = 0
    cdef uint64_t most = <uint64_t>(samples if samples else INT64_MAX)
    cdef Element element
    cdef Walk w
    walk_first(&w, c.base, item)
    while seen < most and walk_element(&w, &element):
        bytes += sizeof(Item) + PLACE_BYTES + element.key.size + element.value.size
        seen += 1
        walk_next(&w)
    return bytes * count // seen if seen else 0


cdef void usage(Call* c) noexcept nogil:
    cdef int64_t samples = USUAL_SAMPLES
    cdef const Item* item
    cdef uint64_t bytes
    if c.count != 3 and (c.count != 5 or not is_word(c.arguments[3], b"samples")):
        say_syntax(c)
        return
    if c.count == 5 and not take_integer(c, c.arguments[4], &samples):
        return
    if samples < 0:
        say_syntax(c)
        return
    item = peek_key(c, c.arguments[2])
    if item == NULL:
        say_nil(c)
        return
    bytes = item_bytes(item) + PLACE_BYTES
    if item.form == FORM_BLOB:
        bytes += blob_of_item(c.base, item).size
    elif item.type != TYPE_STRING and not is_packed(item):
        bytes += bytes_of_elements(c, item, samples)
    say_integer(c, <int64_t>bytes)


declare(b"memory|usage", usage, -3, FLAG_READ, 2, 2, 1, GROUP_SERVER, b"4.0.0", b"Estimates what a key takes.")
declare(b"time", time, 1, FLAG_READ | FLAG_FAST, 0, 0, 0, GROUP_SERVER, b"2.6.0", b"Returns the group's date as Unix time.")
