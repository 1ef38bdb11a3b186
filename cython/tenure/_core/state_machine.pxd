# The interface between a host and a compiled state machine.
#
# The functions run on the applying thread, one at a time, unless noted otherwise. The dump and load functions are optional,
# all or none. A machine without them takes no snapshots, so its group's log is never compacted.
#
# A *dump* serializes the machine's state for a snapshot. A *load* rebuilds a state from a dump's bytes.

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.evaluation cimport Evaluation
from tenure._core.vec cimport Vec


cdef enum MachineCode:
    MACHINE_OK = 0              # success; from dump_read, it also means that more bytes follow
    MACHINE_END = 1             # from dump_read: the dump is complete
    MACHINE_NO_MEMORY = 2
    MACHINE_MALFORMED = 3       # from load_feed and load_end: the dump is invalid


cdef struct StateMachine:
    void* self
    # Applies one committed command, deterministically. `result` (never null) receives a new blob or null; the caller releases
    # the blob. Returns False when the machine cannot continue (out of memory): the member fails, and this entry counts as not
    # applied.
    bint (*apply)(void* self, uint64_t index, uint64_t term, const char* command, uint32_t size, Blob** result) noexcept nogil
    # A hash of everything applied so far. It is equal on all members at the same index.
    uint64_t (*hash)(void* self) noexcept nogil
    void (*release)(void* self) noexcept nogil
    # Optional. If set, only the leader runs each proposed command (evaluation.pxd). The log carries the resulting
    # changes, and `apply` receives those instead of the command.
    const Evaluation* evaluation

    # Begins a dump, which serializes the current state for a snapshot. The dump pins that state, so later entries do
    # not affect it. Returns null if out of memory, or while another dump of this machine is open.
    void* (*dump_begin)(void* self) noexcept nogil
    # Appends about `goal_bytes` of the dump to `out`, and returns a MachineCode. After any code but MACHINE_OK the dump is
    # over. `dump_read` and `dump_close` may run on any one thread, concurrently with `apply`.
    int (*dump_read)(void* dump, Vec[char]* out, size_t goal_bytes) noexcept nogil
    void (*dump_close)(void* dump) noexcept nogil
    # A load rebuilds a state from a dump's bytes, on any one thread, without touching the machine's current state.
    # `load_feed` takes the bytes in order, split anywhere. `load_begin` returns null if out of memory.
    void* (*load_begin)(void* self) noexcept nogil
    int (*load_feed)(void* load, const char* bytes, size_t size) noexcept nogil
    # Checks that the bytes fed form a complete and valid dump. The machine's state stays as it is until `load_adopt`.
    int (*load_end)(void* load) noexcept nogil
    # Replaces the machine's state by the loaded one, on the applying thread or before that thread starts. To keep this
    # call short, the machine may move its old state into `load`, for `load_close` to free later.
    int (*load_adopt)(void* self, void* load) noexcept nogil
    void (*load_close)(void* load) noexcept nogil       # frees the load, on any one thread; may take long


cdef class NativeMachine:
    """Holds a compiled state machine until a host takes ownership of it; see `state_machine.pyx`."""
    cdef StateMachine machine       # `machine.self` is null once a host has taken the machine
    cdef bint is_taken(self) noexcept
    # Transfers ownership to the caller, who must release the machine. The result's `self` is null if it was already taken.
    cdef StateMachine take(self)
