"""The expiry options of commands: EX, PX, EXAT and PXAT."""

from libc.stdint cimport int64_t

from tenure._redis.call cimport Call, Key

cdef enum ExpiryWord:
    EXPIRY_NONE = 0             # the argument is not an expiry option
    EXPIRY_EX = 1
    EXPIRY_PX = 2
    EXPIRY_EXAT = 3
    EXPIRY_PXAT = 4

cdef ExpiryWord expiry_word(Key word) noexcept nogil
# Converts the argument of an expiry option, which must be positive, to an expiry in the group's time. If the argument is
# invalid, replies with an error and returns False.
cdef bint take_end(Call* c, ExpiryWord word, Key argument, int64_t* end_ms) noexcept nogil
cdef void reply_invalid_expire(Call* c) noexcept nogil
# Sets the expiry of an existing key, or deletes the key if `end_ms` has passed. Returns False if the store is full.
cdef bint expire_at(Call* c, Key key, int64_t end_ms) noexcept nogil
