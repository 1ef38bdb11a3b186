# Positions: the keys that order a list's elements. A position exists before, after and between any others.
#
#     position = a whole number, encoded so that bytes order as numbers do, and then any bytes that make it lie between
#     two others
#
#     number 0: 80.  n > 0: 80 + the byte count of n, then n in big-endian.  n < 0: 80 - the byte count of -n, then
#     -n in big-endian with its bits inverted
#
# A list that grows at its ends has positions of 1 to 5 bytes. Inserting a million times before or after one element makes
# the positions a few bytes longer. Always inserting between the two newest elements adds a bit each time, until the
# neighbours are renumbered.

from libc.stdint cimport int64_t, uint32_t

from tenure._store.tree.compiled cimport Key

cdef struct Position:
    char bytes[256]
    uint32_t size

cdef inline Key position_key(Position* p) noexcept nogil:
    cdef Key key
    key.bytes = p.bytes
    key.size = p.size
    return key

# Computes the position whose whole number is that of `key` plus `step`. An empty `key` counts as 0.
cdef void position_step(Key key, int64_t step, Position* into) noexcept nogil
cdef void position_copy(Key key, Position* into) noexcept nogil
# Finds a position between `low` and `high`. Returns False if the position would be too long; the list must then be
# renumbered.
cdef bint position_between(Key low, Key high, Position* into) noexcept nogil
