# ACL categories: named groups of commands, used in permissions and reported by COMMAND.

from libc.stdint cimport int32_t

from tenure._redis.compiled cimport Command
from tenure._store.tree.compiled cimport Key

cdef enum:
    CATEGORY_COUNT = 21

cdef const char* category_name(int32_t category) noexcept nogil         # includes the leading "@"
cdef bint category_contains(int32_t category, const Command* command) noexcept nogil
cdef int32_t find_category(Key name) noexcept nogil     # with or without "@", ignoring case; -1 if unknown
