"""Finds the keys of database 0 that a settings object in any process uses, so that eviction spares them.

A settings object reads its own copy of the values, so the keys look unused. But the object's process keeps a *notice* for
each field (`_services/settings/catalog.py`). A notice is a lock (`locks.pxd`) that is named after the key, and expires some
minutes after the last such process ends. Only the store's writer calls these functions.
"""

from libc.stdint cimport uint32_t

from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport INTERNAL_DATABASE, Key, Versions, tree_find, tree_rank

cdef enum:
    NOTICE_PREFIX_BYTES = 13
    NOTICE_KEY_BYTES = 1028     # the buffer size for a notice's key; a notice is a lock, and no lock has a longer key


cdef inline bint has_settings_in_use(const Versions* v) noexcept nogil:
    cdef uint32_t tree = v.head.databases[<int>INTERNAL_DATABASE].keys
    return tree != 0 and (
        tree_rank(v.base, tree, Key(b"lock\0setting:", NOTICE_PREFIX_BYTES))
        != tree_rank(v.base, tree, Key(b"lock\0setting;", NOTICE_PREFIX_BYTES)))


cdef inline bint is_setting_in_use(const Versions* v, Key key) noexcept nogil:
    cdef char memory[NOTICE_KEY_BYTES]
    cdef Vec[char] name
    name.borrow(memory, sizeof(memory))
    name.put(b"lock\0setting:", NOTICE_PREFIX_BYTES)
    name.put(key.bytes, key.size)
    return not name.failed and tree_find(
        v.base, v.head.databases[<int>INTERNAL_DATABASE].keys, Key(name.data, <uint32_t>name.size)) != NULL
