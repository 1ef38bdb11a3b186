# Carries messages between the threads of the members' Python state machines. Loop thread only.

from libc.stdint cimport uint32_t, uint64_t

from tenure._host.state.compiled cimport Member

cdef enum:
    DATA_MACHINE = 24           # the kind of data frame that carries such a message

# Hands a peer's message to the machine's thread.
cdef void machine_message_receive(Member* m, uint64_t peer, const char* bytes, uint32_t size) noexcept nogil
