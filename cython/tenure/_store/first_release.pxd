# Declares the base class that keeps the first release's `KeyValueMachine` methods working.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.compiled cimport NativeMachine

cdef class EarlierMachine(NativeMachine):
    cdef bytes dumped            # the open dump; None if there is none
    cdef Py_ssize_t dump_offset  # the offset up to which `dumped` was read
    cdef int check_not_in_use(self) except -1

    # `KeyValueMachine` implements the next three methods. Expiries are dates in milliseconds, or 0 for none. `held` returns
    # (value, expiry) or None for each key, all from one state. Expiry is checked against the date `now_ms`, or against
    # the state's own time if `now_ms` is None.
    cdef list held(self, list keys, object now_ms, uint32_t database=*)
    # Returns a cursor, and about `most` keys with after_ms < expiry <= until_ms, earliest first. The cursor is the last
    # key's expiry, or 0 if there are no more keys.
    cdef tuple ended(self, int64_t after_ms, int64_t until_ms, uint32_t most)
    cdef uint64_t ending(self) except? 0    # the number of keys with a TTL
