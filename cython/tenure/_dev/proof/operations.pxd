"""Client operations: their rows in the history, and the delivery of their answers. This module owns the history."""

from libc.stdint cimport int32_t, int64_t, uint8_t, uint64_t

from tenure._dev.proof.world cimport Member, World

# Sends an answer to the client that waits for `operation`. The answer may be lost, which makes a write's outcome unknown.
# `attempt` names the attempt that is answered: the client accepts only the answer to its last one. 0 = any attempt.
cdef void operation_answer(
    World* w, const Member* m, int64_t operation, uint8_t status, int64_t out, uint8_t attempt=*) noexcept nogil
# The client learned the outcome, or gave up. False when it no longer waits for this operation.
cdef bint operation_finish(World* w, int32_t client, int64_t operation, uint8_t status, int64_t out) noexcept nogil
# Adds a row whose random draws are seeded by `rng`; 0 without memory.
cdef int64_t operation_open(World* w, int32_t client, uint64_t rng) noexcept nogil
