"""What Python sees of a committed state: values as bytes, and whether a key has ended. Any thread that has the GIL.

A key whose end has passed by a member's clock alone is UNDECIDED: another member may see it alive. The group settles it: a
unit that looks at the key removes it, or says by the group's time that it lives, and `settled` reads judge by nothing else.
"""

from libc.stdint cimport int64_t, uint32_t

from tenure._store.node cimport Item, Key, Root
from tenure._store.store cimport Store

cdef enum ExpiryState:
    EXPIRY_PENDING = 0
    EXPIRY_PASSED = 1
    EXPIRY_UNDECIDED = 2

# `store`: whose clock may say that a key has ended before its state does; null: the state alone counts.
cdef ExpiryState expiry_state_of(const Root* root, const Item* item, const Store* store) noexcept nogil
# Of `bytes`; points into it.
cdef int key_of(bytes data, Key* key) except -1
# The value of a string, None without one, UNDECIDED. InvalidArgument: it is a collection. The state stays while this runs.
cdef object read_string(const Store* store, const Root* root, uint32_t database, Key key, bint settled)
# Its value alone, whatever its life.
cdef object string_of(const char* base, const Item* item)
# Milliseconds that are left of a key's life, of whatever type; -1: it never ends; None, UNDECIDED.
cdef object read_ttl(const Store* store, const Root* root, uint32_t database, Key key, bint settled)
