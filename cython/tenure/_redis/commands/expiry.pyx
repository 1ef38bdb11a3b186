"""Parses expiry options and converts them to the group's time."""

from libc.stdint cimport INT64_MAX, int64_t
from libc.stdio cimport snprintf

from tenure._redis.compiled cimport (
    Call, date_to_time, emit_event, is_keyword, parse_integer_or_reply, record_write_result, reply_error,
)
from tenure._store.state.compiled cimport NOTIFY_GENERIC, drop_key, set_expiry
from tenure._store.tree.compiled cimport Key


cdef ExpiryOption expiry_option(Key word) noexcept nogil:
    if is_keyword(word, b"ex"):
        return EXPIRY_EX
    if is_keyword(word, b"px"):
        return EXPIRY_PX
    if is_keyword(word, b"exat"):
        return EXPIRY_EXAT
    return EXPIRY_PXAT if is_keyword(word, b"pxat") else EXPIRY_NONE


cdef void reply_invalid_expire(Call* c) noexcept nogil:
    cdef char text[128]
    snprintf(text, sizeof(text), b"ERR invalid expire time in '%s' command", c.command.name)
    reply_error(c, text)


cdef bint parse_expiry_argument(Call* c, ExpiryOption word, Key argument, int64_t* expiry_ms) noexcept nogil:
    """Converts the argument of an expiry option, which must be positive, to an expiry in the group's time. If the
    argument is invalid, replies with an error and returns False.
    """
    cdef int64_t value
    if not parse_integer_or_reply(c, argument, &value):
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
        value = max(date_to_time(c, value), <int64_t>1)     # 0 would mean no expiry
    expiry_ms[0] = value
    return True


cdef bint expire_at(Call* c, Key key, int64_t expiry_ms) noexcept nogil:
    """Sets the expiry of an existing key, or deletes the key if `expiry_ms` has passed. Returns False if the store is full."""
    if expiry_ms <= c.now_ms:
        return record_write_result(c, drop_key(&c.store.head, c.database, key))
    if record_write_result(c, set_expiry(&c.store.head, c.database, key, expiry_ms)):
        emit_event(c, NOTIFY_GENERIC, b"expire", c.database, key)   # even if the expiry is unchanged
    return not c.store_full
