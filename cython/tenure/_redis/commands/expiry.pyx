"""Parses expiry options and converts them to the group's time."""

from libc.stdint cimport INT64_MAX, int64_t
from libc.stdio cimport snprintf

from tenure._redis.compiled cimport Call, announce, changed, is_word, reply_error, take_integer, time_of_date
from tenure._store.state.compiled cimport NOTIFY_GENERIC, drop_key, set_end
from tenure._store.tree.compiled cimport Key


cdef ExpiryWord expiry_word(Key word) noexcept nogil:
    if is_word(word, b"ex"):
        return EXPIRY_EX
    if is_word(word, b"px"):
        return EXPIRY_PX
    if is_word(word, b"exat"):
        return EXPIRY_EXAT
    return EXPIRY_PXAT if is_word(word, b"pxat") else EXPIRY_NONE


cdef void reply_invalid_expire(Call* c) noexcept nogil:
    cdef char text[128]
    snprintf(text, sizeof(text), b"ERR invalid expire time in '%s' command", c.command.name)
    reply_error(c, text)


cdef bint take_end(Call* c, ExpiryWord word, Key argument, int64_t* end_ms) noexcept nogil:
    """Converts the argument of an expiry option, which must be positive, to an expiry in the group's time. If the
    argument is invalid, replies with an error and returns False.
    """
    cdef int64_t value
    if not take_integer(c, argument, &value):
        return False
    if value <= 0 or (value > INT64_MAX // 1000 and (word == EXPIRY_EX or word == EXPIRY_EXAT)):
        reply_invalid_expire(c)
        return False
    if word == EXPIRY_EX or word == EXPIRY_EXAT:
        value *= 1000
    if word == EXPIRY_EX or word == EXPIRY_PX:
        if value > INT64_MAX - c.now_ms:
            reply_invalid_expire(c)
            return False
        value += c.now_ms
    else:
        value = max(time_of_date(c, value), <int64_t>1)     # 0 would mean no expiry
    end_ms[0] = value
    return True


cdef bint expire_at(Call* c, Key key, int64_t end_ms) noexcept nogil:
    """Sets the expiry of an existing key, or deletes the key if `end_ms` has passed. Returns False if the store is full."""
    if end_ms <= c.now_ms:
        return changed(c, drop_key(&c.store.head, c.database, key))
    if changed(c, set_end(&c.store.head, c.database, key, end_ms)):
        announce(c, NOTIFY_GENERIC, b"expire", c.database, key)     # even if the expiry is unchanged
    return not c.full
