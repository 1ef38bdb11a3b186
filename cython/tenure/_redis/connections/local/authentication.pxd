"""Authenticates Redis clients against this member's users. Runs on the thread that serves the client.

The group's users are read when a client connects or authenticates, and again when they change. A revoked permission
applies from the next pass, and the clients of a deleted user are closed. A sign-in against users that may be old is
provisional (`sign_ins.pxd`).
"""

from tenure._redis.connections.state.types cimport Client, ClientSide
from tenure._store.tree.node cimport Key

# Whether the users that are read after this call include every change from before the client's present request.
cdef bint users_are_current(const ClientSide* s, const Client* c) noexcept nogil
# For a new or reset client: authenticates it as `default`, if that needs no password.
cdef void greet(ClientSide* s, Client* c) noexcept nogil
# AUTH. `is_current` is the result of `users_are_current`. False: unknown user or wrong password, or a client that receives
# pushes and so cannot become provisional. The client then keeps its current user, unless neither sign-in can be checked.
cdef bint recognise(ClientSide* s, Client* c, Key name, Key password, bint is_current) noexcept nogil
# Repeats a sign-in that is not confirmed, against current users. That confirms it, or signs the client out. It
# ends a client whose subscriptions or tracking these users do not allow.
cdef void sign_in_again(ClientSide* s, Client* c) noexcept nogil
# Call once per pass, before executing commands. True: the users have changed.
cdef bint notice_users(ClientSide* s) noexcept nogil
cdef void sign_out(Client* c) noexcept nogil
# Whether the user `default` needs a password. That depends on its stored rules and on the member's setting.
cdef bint default_needs_password(ClientSide* s) noexcept nogil
