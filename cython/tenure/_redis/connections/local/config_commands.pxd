"""CONFIG. Most settings are fixed when a member starts; the group stores the others. Runs on the client's thread."""

from libc.stdint cimport int64_t, uint32_t

from tenure._redis.connections.state.types cimport Client, ClientSide, Front
from tenure._store.tree.node cimport Key

cdef enum:
    MAX_SETTING_WORDS = 9       # a command, and the four settings of the group with their values

cdef bint config(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil     # False without memory
# If a CONFIG request is a valid SET of settings that the group stores, fills `words` with the command for the leader. Returns
# the number of words, or 0 for any other request.
cdef uint32_t group_setting_words(const Front* f, const Key* arguments, uint32_t count, Key* words) noexcept nogil
