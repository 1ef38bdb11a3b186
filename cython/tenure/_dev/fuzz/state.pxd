# Types for the `entry` and `dump` targets, which are thread-safe.

from libc.stdint cimport uint64_t

from tenure._store.state.compiled cimport Store

cdef struct StorePair:
    Store* leader
    Store* follower
    uint64_t index              # of the last entry
