"""Client operations: their rows in the history, and answers on their way back. It owns the history."""

from libc.stdint cimport int32_t, int64_t, uint8_t, uint64_t

from tenure._dev.proof.world cimport Member, World

# An answer leaves for the client that waits for `operation`; it may get lost, which makes a write's outcome unknown.
# `attempt`: which one is answered, where an answer to another is not to be heard; 0 = it does not matter.
cdef void operation_answer(
    World* w, const Member* m, int64_t operation, uint8_t status, int64_t out, uint8_t attempt=*) noexcept nogil
# The client learned the outcome, or gave up. False when it no longer waits for this operation.
cdef bint operation_finish(World* w, int32_t client, int64_t operation, uint8_t status, int64_t out) noexcept nogil
# Adds a row whose random draws are seeded by `rng`; 0 without memory.
cdef int64_t operation_open(World* w, int32_t client, uint64_t rng) noexcept nogil
