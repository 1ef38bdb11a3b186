"""Redis Cluster's protocol, for a member whose cluster is one group of a larger store. Runs on the client's thread.

A member serves the keys of its own group, and redirects all others. Where the other groups are is only a hint: the *map*,
which Python prepares (`_remote/cluster_replies.py`) as a series of texts, each behind its length, in the order of `MapPart`.

`tenure.connect` routes by itself. It names the group that it expects in HELLO, and only then may send `TENURE.*`, whose nested
requests nobody checks. It may also read any key, because the records of a rate limit lie in the group of the limit's key.
"""

from libc.stdint cimport uint32_t

from tenure._redis.call cimport Command
from tenure._redis.connections.types cimport Client, ClientSide
from tenure._store.tree.node cimport Key

cdef enum MapPart:
    MAP_STORE = 0               # the name of the whole store
    MAP_ADDRESSES = 1           # of all groups, as `tenure.connect` takes them
    MAP_SLOTS = 2               # the whole reply of CLUSTER SLOTS
    MAP_NODES = 3
    MAP_INFO = 4
    MAP_MYID = 5
    MAP_GROUPS = 6              # then, for each group, where its clients are sent; empty: nowhere

# Whether this group may run the request. If so, the slot of an open transaction includes the request's.
cdef bint is_routed_here(ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil

# Each of these appends a reply, and returns False without memory.

# The error for a request that is not routed here. It ends or breaks an open transaction.
cdef bint refuse_route(ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil
# CLUSTER, READONLY, READWRITE and ASKING.
cdef bint cluster(ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil
# HELLO's option GROUP, with its two numbers. Sets `knows_group`; if that is False, the reply is an error.
cdef bint confirm_group(ClientSide* s, Client* c, const Key* numbers) noexcept nogil
# The two fields that HELLO's reply has with groups.
cdef bint put_store_fields(ClientSide* s, Client* c) noexcept nogil
