"""The interface between a host and a compiled state machine.

The functions run on the applying thread, one at a time, unless noted otherwise. The dump and load functions are optional,
all or none. A machine without them takes no snapshots, so its group's log is never compacted.
"""

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.evaluation cimport Evaluation
from tenure._core.vec cimport Vec


cdef enum MachineCode:
    MACHINE_OK = 0              # from dump_read: there is more
    MACHINE_END = 1             # from dump_read: the dump is complete
    MACHINE_NO_MEMORY = 2
    MACHINE_MALFORMED = 3       # from load_feed and load_end: the dump is invalid


cdef struct StateMachine:
    void* self
    # One committed command. `result` (never null) receives a new blob or null; the caller releases it. Deterministic. False
    # when the machine cannot go on (no memory): the member fails, and this entry counts as not applied.
    bint (*apply)(void* self, uint64_t index, uint64_t term, const char* command, uint32_t size, Blob** result) noexcept nogil
    uint64_t (*hash)(void* self) noexcept nogil         # of everything applied so far; equal on all members at one index
    void (*release)(void* self) noexcept nogil
    # Optional. If set, the leader evaluates proposals as requests, and `apply` receives their effects.
    const Evaluation* evaluation

    # Begins a dump: the state between two entries, as bytes. It is unaffected by later entries, and keeps what it needs
    # alive. Null without memory, or while another dump of this machine is open.
    void* (*dump_begin)(void* self) noexcept nogil
    # Appends about `goal_bytes` to `out`. A MachineCode; after any but MACHINE_OK the dump is over. `dump_read`,
    # `dump_close` may run on any one thread, concurrently with apply.
    int (*dump_read)(void* dump, Vec[char]* out, size_t goal_bytes) noexcept nogil
    void (*dump_close)(void* dump) noexcept nogil
    # A load builds a dump's state separately from the machine, on any one thread. Chunks arrive in order and may be split
    # anywhere. Null without memory.
    void* (*load_begin)(void* self) noexcept nogil
    int (*load_feed)(void* load, const char* bytes, size_t size) noexcept nogil
    int (*load_end)(void* load) noexcept nogil          # checks that the dump is complete and valid; adopts nothing yet
    # Replaces the machine's state, on the applying thread or before it starts. To bound the work, the old state may be
    # left in the load and freed with it.
    int (*load_adopt)(void* self, void* load) noexcept nogil
    void (*load_close)(void* load) noexcept nogil       # on any one thread; may take long


cdef class NativeMachine:
    """A compiled state machine on its way into a host; see `state_machine.pyx`."""
    cdef StateMachine machine       # self null once a host has taken it over
    cdef bint is_taken(self) noexcept
    cdef StateMachine take(self)    # the caller must release it; `self` is null if it was already taken
