# Authenticates Redis clients against this member's users. Runs on the thread that serves the client.
#
# The group's users are read when a client connects or authenticates, and again when they change. A revoked permission
# applies from the next pass, and the clients of a deleted user are closed. A sign-in against possibly stale users is
# provisional (`sign_ins.pxd`).

from tenure._redis.connections.state.compiled cimport Client, ClientSide

# For a new or reset client: authenticates it as `default`, if that needs no password.
cdef void sign_in_as_default(ClientSide* s, Client* c) noexcept nogil
# Thread-safe.
cdef bint default_needs_password(ClientSide* s) noexcept nogil
# Call once per pass, before executing commands. Returns True if the users have changed.
cdef bint refresh_users(ClientSide* s) noexcept nogil
cdef void sign_out(Client* c) noexcept nogil
