# Adds notes to the head's value log (value_log.pxd).

cdef void remove_watch_probe(Head* h, const void* self) noexcept nogil
