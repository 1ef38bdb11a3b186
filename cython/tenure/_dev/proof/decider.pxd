"""A simulated member whose leader decides: the real store and the real evaluator, instead of the registers.

Each write is an atomic write of commands of several types that store the same number for one key: the number from the
clients' history is written to a string, a hash and a sorted set, and is appended to a list, a set and a stream. A
reader reads several of them: an atomic write is seen as a whole or not at all.
"""

from libc.stdint cimport int64_t, uint8_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._dev.proof.raft.types cimport Entry, ReadState
from tenure._dev.proof.world cimport Member, World
from tenure._host.waiter cimport Caller
from tenure._store.state.store cimport Store
from tenure._store.views.journal cimport Journal

# An empty store, for a process that starts. False without memory.
cdef bint decider_begin(World* w, Member* m) noexcept nogil
# Call before freeing the core of a process that ends. Its clients' open requests get unknown outcomes.
cdef void decider_end(World* w, Member* m) noexcept nogil

cdef void decider_propose(World* w, Member* m, int64_t operation, uint8_t attempt, int64_t now_ns) noexcept nogil
# Submits a request from a caller other than the simulated clients, and takes ownership of it.
cdef void decider_ask(World* w, Member* m, Blob* request, const Caller* caller, int64_t now_ns) noexcept nogil
cdef const Store* decider_store(const Member* m) noexcept nogil
cdef const Journal* decider_journal(const Member* m) noexcept nogil     # of what it has applied
cdef bint decider_apply(World* w, Member* m, const Entry* entry) noexcept nogil         # False: the member fails
# After the core has heard what was applied, and at the end of each pass.
cdef void decider_pass(World* w, Member* m, int64_t now_ns) noexcept nogil
cdef void decider_tick(World* w, Member* m, int64_t now_ns) noexcept nogil
# False: the read belongs to another caller
cdef bint decider_heard(World* w, Member* m, const ReadState* state) noexcept nogil

# The number of a key in the committed state.
cdef int64_t decider_read(World* w, Member* m, int64_t key) noexcept nogil
# The number of its keys with a TTL (of up to a minute).
cdef uint64_t decider_passing(const Member* m) noexcept nogil
cdef Blob* decider_dump(World* w, Member* m) noexcept nogil
cdef bint decider_load(World* w, Member* m, Blob* data) noexcept nogil
