"""Declares the base class that keeps the first release's `KeyValueMachine` methods working."""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.state_machine cimport NativeMachine

cdef class EarlierMachine(NativeMachine):
    cdef bytes dumped           # the open dump; None if there is none
    cdef Py_ssize_t dumped_to   # what was read of it
    cdef int check_ours(self) except -1

    # Implemented by the store. Expiries are dates in milliseconds, or 0 for none. Returns (value, expiry) or None for
    # each key, from one state. `now_ms` decides what has expired; None: the group's time.
    cdef list held(self, list keys, object now_ms, uint32_t database=*)
    # About `most` keys with after < expiry <= until, earliest first, and the last one's expiry (0: there are no more).
    cdef tuple ended(self, int64_t after_ms, int64_t until_ms, uint32_t most)
    cdef uint64_t ending(self) except? 0
