"""Which keys and commands one group of a larger store accepts. Any thread.

The slots are those of Redis Cluster, and each group owns an equal run of them. A store with one group calls none of this,
except `row_in`.
"""

from libc.stdint cimport int32_t, uint32_t

from tenure._redis.call cimport Command
from tenure._store.state.store cimport Share
from tenure._store.tree.node cimport Key

cdef enum:
    SLOTS = 16384
    NO_SLOT = -1
    MANY_SLOTS = -2

cdef inline uint32_t group_of_slot(Share share, int32_t slot) noexcept nogil:
    return <uint32_t>slot * share.count // <uint32_t>SLOTS

cdef int32_t slot_of(Key key) noexcept nogil
# The row of the table as this store presents it. With groups, some rows differ; those are written to `copy`.
cdef const Command* row_in(Share share, const Command* command, Command* copy) noexcept nogil

# The requests below have a valid number of arguments.

# The slot of a request's keys or shard channels; NO_SLOT or MANY_SLOTS if there is not exactly one.
cdef int32_t slot_of_request(Share share, const Command* command, const Key* arguments, uint32_t count) noexcept nogil
# The error for a request that cannot work with several groups; null: it can.
cdef const char* refusal_with_groups(const Command* command, const Key* arguments, uint32_t count) noexcept nogil
# The same for a script's call, which may use any key of its group.
cdef const char* refusal_in_script(Share share, const Command* command, const Key* arguments, uint32_t count) noexcept nogil
