# Decides what work the thread of a Python state machine gets, and in what order. Loop thread only.

from libc.stddef cimport size_t
from libc.stdint cimport int64_t, uint64_t

from tenure._core.compiled cimport StateMachine
from tenure._core.vec cimport Vec
from tenure._host.state.compiled cimport ApplyBatch, Member
from tenure._raft.types cimport Entry, Snapshot

cdef enum:
    # The first 8 bytes of a serialized state. Chunks follow, each as an 8-byte size and then that many bytes.
    DUMP_CHUNKS_MAGIC = 0x7072757465746E01

# Returns the `StateMachine` that stands in for a Python machine. Its `dump_*` functions read `DumpChunks`. Its `load_*`
# functions discard the bytes, so loading only verifies a snapshot file, which the machine's thread reads again. `apply`
# and `hash` are null.
cdef StateMachine python_machine_adapter() noexcept nogil

cdef struct DumpChunks:
    # A Python machine's serialized state, as a list of chunks. The machine's thread builds the list. The snapshot
    # thread reads it, and frees each chunk that it has read.
    Vec[char*] data
    Vec[size_t] sizes
    size_t next_chunk
    size_t chunk_offset         # bytes already read of the chunk at `next_chunk`, including the 8 bytes of its size prefix
    bint begun

# If out of memory, `dump_chunks_new` returns null and `dump_chunks_add` returns False.
cdef DumpChunks* dump_chunks_new() noexcept nogil
cdef bint dump_chunks_add(DumpChunks* chunks, const char* bytes, size_t size) noexcept nogil
cdef void dump_chunks_free(DumpChunks* chunks) noexcept nogil  # accepts null

# Call after opening the member. The machine's state includes all entries up to `applied`, and a leader has applied
# all entries up to the recovered commit index. Returns False if out of memory.
cdef bint python_open(Member* m, uint64_t applied) noexcept nogil
# Call when `entries` are appended to the log. Returns False if out of memory.
cdef bint python_on_append(Member* m, const Entry* entries, size_t count) noexcept nogil
# Hands committed entries to the machine's thread. Returns OK, or the code that the member must fail with.
cdef int python_dispatch(Member* m) noexcept nogil
# Makes the machine restore a snapshot received from another member.
cdef void python_install_snapshot(Member* m, const Snapshot* snapshot) noexcept nogil
# Call when the machine's thread has applied everything up to `index`, which may complete a rollback.
cdef void python_on_applied(Member* m, uint64_t index, int64_t now_ns) noexcept nogil
# Asks the machine's thread for a snapshot. Returns False if the request cannot be queued yet.
cdef bint python_request_dump(Member* m) noexcept nogil
cdef void apply_batch_free(ApplyBatch* batch) noexcept nogil
