# The queue in which requests wait for a lock. The permits of one semaphore share a queue; see `_store/permits.pyx`.

from libc.stdint cimport uint32_t

from tenure._core.literals cimport starts_with_literal
from tenure._store.tree.compiled cimport Key

cdef enum:
    LOCK_KEY_PREFIX_BYTES = 5       # "lock", and the zero byte that begins the name of each of tenure's own locks


cdef inline bint belongs_to_semaphore(Key lock) noexcept nogil:
    """Whether the key of a lock is that of a semaphore's permit or queue."""
    return lock.size > LOCK_KEY_PREFIX_BYTES and lock.bytes[LOCK_KEY_PREFIX_BYTES - 1] == 0 and starts_with_literal(
        lock.bytes + LOCK_KEY_PREFIX_BYTES, lock.size - LOCK_KEY_PREFIX_BYTES, b"semaphore:")


cdef inline Key queue_of(Key lock) noexcept nogil:
    """Return the key of a lock's queue. For a permit, that ends at the last zero byte. Any other lock is its own queue."""
    cdef uint32_t size = lock.size
    if belongs_to_semaphore(lock):
        while lock.bytes[size - 1] != 0:
            size -= 1
    return Key(lock.bytes, size if size > LOCK_KEY_PREFIX_BYTES else lock.size)
