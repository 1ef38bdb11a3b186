# Finds the keys among a command's arguments.

from libc.stdint cimport uint32_t

from tenure._store.tree.compiled cimport Key

cdef struct KeyPositions:
    # The keys are the arguments at `first`, `first + step`, ... below `end`, and the argument at `extra`.
    uint32_t first
    uint32_t end
    uint32_t step
    uint32_t extra              # the position of one more key, such as a destination; 0 if none

# Finds the keys of a request with a valid argument count. A request that the command would refuse has none.
cdef KeyPositions find_key_positions(const Command* command, const Key* arguments, uint32_t count) noexcept nogil
