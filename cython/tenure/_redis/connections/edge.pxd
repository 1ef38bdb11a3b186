# Declares `RedisFrontEnd`, the Python object for a member's Redis server.

from tenure._host.compiled cimport FrontCallbacks, FrontEnd, HostContext
from tenure._redis.connections.state.compiled cimport Front
from tenure._store.compiled cimport KeyValueMachine


cdef class RedisFrontEnd(FrontEnd):
    cdef Front* front               # null until a host has opened it
    cdef KeyValueMachine machine
    cdef dict options

    cdef int open(self, const HostContext* context, FrontCallbacks* calls) except -1
