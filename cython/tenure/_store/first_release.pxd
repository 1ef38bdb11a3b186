"""What `KeyValueMachine` offered in the first release, in terms of what it offers now: see `first_release.pyx`."""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.state_machine cimport NativeMachine

cdef class EarlierMachine(NativeMachine):
    cdef bytes dumped           # of the open dump; None: none is
    cdef Py_ssize_t dumped_to   # what was read of it
    cdef int check_ours(self) except -1

    # What the store itself says. Instants are dates in milliseconds; 0 for a key that never ends.
    # (value, end) or None for each key, of one state; `now_ms` judges what has ended, None: the group's time.
    cdef list held(self, list keys, object now_ms, uint32_t database=*)
    # The keys that end in after < end <= until, the next one first, about `most`; and the end of the last one, 0: that was all.
    cdef tuple ended(self, int64_t after_ms, int64_t until_ms, uint32_t most)
    cdef uint64_t ending(self) except? 0
