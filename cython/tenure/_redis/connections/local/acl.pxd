"""The ACL command: users and their permissions. These functions are rows of the table in operator_commands.pyx."""

from libc.stdint cimport uint32_t

from tenure._redis.connections.state.types cimport Client, ClientSide
from tenure._store.tree.node cimport Key

cdef bint acl_whoami(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil
cdef bint acl_users(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil
cdef bint acl_list(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil
cdef bint acl_getuser(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil
cdef bint acl_setuser(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil
cdef bint acl_deluser(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil
cdef bint acl_dryrun(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil
cdef bint acl_cat(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil
cdef bint acl_genpass(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil
