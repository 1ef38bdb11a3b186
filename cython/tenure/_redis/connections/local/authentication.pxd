"""Authenticates Redis clients. Runs on the thread that serves the client.

The group's users are read when a client connects or authenticates, and again when they change. A revoked permission
applies from the next pass, and the clients of a deleted user are closed.
"""

from tenure._redis.connections.state.types cimport Client, ClientSide
from tenure._store.tree.node cimport Key

# For a new or reset client: authenticates it as `default`, if that needs no password.
cdef void greet(ClientSide* s, Client* c) noexcept nogil
# AUTH. False: unknown user or wrong password; the client keeps its current user.
cdef bint recognise(ClientSide* s, Client* c, Key name, Key password) noexcept nogil
# Call once per pass, before executing commands. True: the users have changed.
cdef bint notice_users(ClientSide* s) noexcept nogil
cdef void forget_user(Client* c) noexcept nogil
# Whether the user `default` needs a password. That depends on its stored rules and on the member's setting.
cdef bint default_needs_password(ClientSide* s) noexcept nogil
