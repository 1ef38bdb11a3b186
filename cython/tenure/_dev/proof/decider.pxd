"""A simulated member that runs the real store and the real evaluator, instead of the registers.

Each client write becomes one atomic write of several commands. The number from the history is written to a string, a hash and a
sorted set, and is appended to a list, a set and a stream. A read fetches the string, the hash and the sorted set. The three
must agree, because an atomic write is seen as a whole or not at all.
"""

from libc.stdint cimport int64_t, uint8_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._dev.proof.raft.types cimport Entry, ReadState
from tenure._dev.proof.world cimport Member, World
from tenure._host.state.waiter cimport Caller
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
cdef const Journal* decider_journal(const Member* m) noexcept nogil     # of the entries that `m` has applied
cdef bint decider_apply(World* w, Member* m, const Entry* entry) noexcept nogil         # False: the member fails
# Call it after the core has learned of applied entries, and at the end of each pass.
cdef void decider_pass(World* w, Member* m, int64_t now_ns) noexcept nogil
cdef void decider_tick(World* w, Member* m, int64_t now_ns) noexcept nogil
# False: the read belongs to another caller
cdef bint decider_heard(World* w, Member* m, const ReadState* state) noexcept nogil

# Reads the number stored for a key in the committed state.
cdef int64_t decider_read(World* w, Member* m, int64_t key) noexcept nogil
# Counts the member's keys that have a TTL. No TTL exceeds a minute.
cdef uint64_t decider_passing(const Member* m) noexcept nogil
cdef Blob* decider_dump(World* w, Member* m) noexcept nogil
cdef bint decider_load(World* w, Member* m, Blob* data) noexcept nogil
