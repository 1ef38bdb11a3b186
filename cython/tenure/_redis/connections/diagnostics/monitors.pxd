# MONITOR: streams this member's client commands to a client, with a delay of at most one tick.
#
# A client that cannot keep up is closed, as with Redis.

from libc.stdint cimport uint32_t

from tenure._redis.connections.state.compiled cimport Client, ClientSide
from tenure._store.tree.compiled cimport Key

cdef bint monitor(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil      # False if out of memory
cdef void stop_monitoring(ClientSide* s, Client* c) noexcept nogil
# Records a client's request, if any monitor is attached.
cdef void feed_monitors(ClientSide* s, const Client* c, const Key* arguments, uint32_t count) noexcept nogil
# Sends a monitor the lines since the last tick. Returns False if the monitor cannot keep up.
cdef bint flush_monitor(ClientSide* s, Client* c) noexcept nogil
