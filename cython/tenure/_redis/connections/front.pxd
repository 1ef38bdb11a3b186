"""The Redis front end of one member. `_host/front_end.pxd` has the callbacks that the loop uses."""

from tenure._host.front_end cimport FrontCalls, HostContext
from tenure._redis.connections.state.types cimport Front, FrontConfig
from tenure._store.state.store cimport Store

# Creates the front end and starts to listen. Call this before the loop starts. Copies the strings that the configuration
# points to. On failure, returns null with an errno in `failure`. The front end starts with one reference, and `front_free`
# releases one. After `front_close`, the gauges stay readable until the last reference is released.
cdef Front* front_open(const FrontConfig* config, const HostContext* context, Store* store, int* failure) noexcept nogil
cdef void front_close(void* self) noexcept nogil
cdef void front_free(void* self) noexcept nogil
cdef void front_calls(Front* f, FrontCalls* calls) noexcept nogil
