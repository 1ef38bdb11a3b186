# Effects on keys, databases, the time and channels. `effects.pxd` has the rules that all effects follow.

from libc.stdint cimport int64_t, uint32_t

from tenure._store.tree.compiled cimport Key

cdef bint move_key(Head* h, uint32_t database, Key key, uint32_t to_database, Key to) noexcept nogil
cdef bint copy_key(Head* h, uint32_t database, Key key, uint32_t to_database, Key to) noexcept nogil
cdef bint flush_database(Head* h, uint32_t database) noexcept nogil
cdef bint swap_databases(Head* h, uint32_t one, uint32_t other) noexcept nogil


# Begins the atomic write even if no key changes, which logs the group's time. All members then agree on what has expired.
cdef bint log_time(Head* h) noexcept nogil
# Sets the offset that is added to the group's time to get the date (the group's Unix time). Allowed only once every
# member knows EFFECT_DATE.
cdef bint set_date_offset(Head* h, int64_t offset_ms) noexcept nogil

# Publishes a message to a channel's subscribers on every member, once the log entry that contains the message is committed.
cdef bint put_message(Head* h, uint32_t kind, Key channel, Key text) noexcept nogil
