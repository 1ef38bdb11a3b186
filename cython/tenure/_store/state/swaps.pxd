# When each database was last swapped. `SWAPDB` changes the keys of two databases, but their items keep their versions.
#
#     state      of the group's own database: key: a zero byte, "swapped" and the database as one byte; its value is empty
#
# The version of that record is the version of the swap. The record is an ordinary key, so snapshots include it and older
# builds keep it.

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcpy

from tenure._store.tree.compiled cimport INTERNAL_DATABASE, Item, Key, Root

cdef enum:
    SWAP_KEY_BYTES = 9


cdef inline Key swap_key(char* into, uint32_t database) noexcept nogil:
    memcpy(into, b"\0swapped", SWAP_KEY_BYTES - 1)
    into[SWAP_KEY_BYTES - 1] = <char>database
    return Key(into, SWAP_KEY_BYTES)


cdef inline bint record_swap(Head* h, uint32_t database) noexcept nogil:
    cdef char name[SWAP_KEY_BYTES]
    return put_string(h, INTERNAL_DATABASE, swap_key(name, database), NEVER, Key(b"", 0))


cdef inline uint64_t swap_version(const char* base, const Root* root, uint32_t database) noexcept nogil:
    """Return the version at which a database was last swapped, or 0 if it never was."""
    cdef char name[SWAP_KEY_BYTES]
    cdef const Item* item = key_find(base, root, INTERNAL_DATABASE, swap_key(name, database))
    return 0 if item == NULL else item.birth
