# What the network reports to the forwarder. Loop thread only.

from libc.stdint cimport uint32_t, uint64_t

# Handles a DATA_ANSWER frame from a peer.
cdef void forwarder_on_answer(Forwarder* f, const char* bytes, uint32_t size) noexcept nogil
# Call when the connection to this peer has broken or was replaced, so commands may be lost. Answers may still arrive.
cdef void forwarder_commands_lost(Forwarder* f, uint64_t peer) noexcept nogil
# Call when a new connection from this peer has opened: answers on the previous connection may be lost.
cdef void forwarder_answers_lost(Forwarder* f, uint64_t peer) noexcept nogil
