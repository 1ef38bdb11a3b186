"""Which events Redis's names are told of what a command has changed; see `_store/keyspace_events.pxd`."""

from tenure._redis.call cimport Call

# After a command of a unit. What has changed is forgotten; where there is no room for telling, the call is `full`.
cdef void tell_changes(Call* c) noexcept nogil
