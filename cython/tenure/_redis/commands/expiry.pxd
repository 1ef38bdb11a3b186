"""The expiry options of commands: EX, PX, EXAT and PXAT."""

from libc.stdint cimport int64_t

from tenure._redis.call cimport Call, Key

cdef enum ExpiryWord:
    EXPIRY_NONE = 0             # the word is none of these
    EXPIRY_EX = 1
    EXPIRY_PX = 2
    EXPIRY_EXAT = 3
    EXPIRY_PXAT = 4

cdef ExpiryWord expiry_word(Key word) noexcept nogil
# Converts the argument of an expiry option to the group's time. False: the reply has the error. It must be above 0.
cdef bint take_end(Call* c, ExpiryWord word, Key argument, int64_t* end_ms) noexcept nogil
cdef void reply_invalid_expire(Call* c) noexcept nogil
# Sets when an existing key expires, or deletes it if that instant has passed. False: there is no room.
cdef bint expire_at(Call* c, Key key, int64_t end_ms) noexcept nogil
