"""Checks clients' passwords. `default` uses the group's passwords (ACL SETUSER), or else the member's setting."""

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, memset, strncmp

from tenure._core.applied_index cimport applied_load
from tenure._redis.commands.pubsub cimport TO_KEY, TO_PATTERN
from tenure._redis.connections.local.client_commands cimport end_client
from tenure._redis.connections.requests.replies cimport op_abandon
from tenure._redis.connections.state.types cimport Front, Subscription
from tenure._redis.users.users cimport User, line_of, user_has_password, user_may_hear, user_read, user_release, users_in
from tenure._store.tree.node cimport Root
from tenure._store.tree.versions cimport versions_pin, versions_unpin

cdef Key DEFAULT
DEFAULT.bytes = b"default"
DEFAULT.size = 7


cdef inline bint is_default(Key name) noexcept nogil:
    return name.size == 7 and memcmp(name.bytes, b"default", 7) == 0


cdef bint matches_setting(const Front* f, Key password) noexcept nogil:
    """Compares in constant time."""
    cdef uint32_t difference = 0
    cdef size_t i
    if password.size != f.config.password_size:
        return False
    for i in range(password.size):
        difference |= <uint32_t>(<unsigned char>password.bytes[i] ^ <unsigned char>f.password[i])
    return difference == 0


cdef bint find_user(ClientSide* s, Key name, User* into) noexcept nogil:
    """`into` must be zeroed. False: the group has no such user, or there is no memory."""
    cdef int32_t slot
    cdef uint64_t version
    cdef const Root* root = versions_pin(s.front.store.versions, &slot)
    cdef Key line = line_of(users_in(s.front.store.versions.base, root, &version), name)
    cdef bint found = line.size != 0 and user_read(into, line)
    versions_unpin(s.front.store.versions, slot)
    return found


cdef bint may_enter(ClientSide* s, const User* u, Key password) noexcept nogil:
    if not u.on:
        return False
    if u.without_password or user_has_password(u, password):
        return True
    return u.by_setting and (s.front.password == NULL or matches_setting(s.front, password))


cdef void forget_user(Client* c) noexcept nogil:
    if c.user != NULL:
        user_release(c.user)
        free(c.user)
        c.user = NULL


cdef bint become(Client* c, User* u) noexcept nogil:
    """Make this the client's user. Takes over its memory."""
    cdef User* kept = <User*>calloc(1, sizeof(User))
    if kept == NULL:
        user_release(u)
        return False
    kept[0] = u[0]
    forget_user(c)
    c.user = kept
    c.authenticated = True
    return True


cdef bint recognise(ClientSide* s, Client* c, Key name, Key password) noexcept nogil:
    cdef User u
    memset(&u, 0, sizeof(u))
    if find_user(s, name, &u):
        if may_enter(s, &u, password):
            return become(c, &u)
        user_release(&u)
        return False
    user_release(&u)
    if not is_default(name) or (s.front.password != NULL and not matches_setting(s.front, password)):
        return False
    forget_user(c)
    c.authenticated = True
    return True


cdef bint default_needs_password(ClientSide* s) noexcept nogil:
    cdef bint needs = s.front.password != NULL
    cdef User u
    memset(&u, 0, sizeof(u))
    if find_user(s, DEFAULT, &u):
        needs = not u.on or not (u.without_password or (u.by_setting and not needs))
    user_release(&u)
    return needs


cdef void greet(ClientSide* s, Client* c) noexcept nogil:
    cdef Key nothing
    nothing.bytes = NULL
    nothing.size = 0
    forget_user(c)
    c.authenticated = False
    if not default_needs_password(s):
        recognise(s, c, DEFAULT, nothing)


cdef bint may_listen_on(const Client* c) noexcept nogil:
    cdef const Subscription* one
    cdef size_t i
    for i in range(c.subscriptions.size):
        one = &c.subscriptions.data[i]
        if one.kind != TO_KEY and not user_may_hear(c.user, one.name, one.kind == TO_PATTERN):
            return False
    return True


cdef void send_away(ClientSide* s, Client* c) noexcept nogil:
    """Close the client, and cancel its blocked command. A client that has changed its own user gets that reply first."""
    if c.blocked:
        op_abandon(c.last)
    if c.ops == 1 and c.last.command != NULL and strncmp(c.last.command.name, b"acl", 3) == 0:
        c.closing = True
        c.request_waits = False
    else:
        end_client(s, c)


cdef void recheck_user(ClientSide* s, Client* c, Key users) noexcept nogil:
    """Check the client's user again, after the users have changed."""
    cdef Key line = line_of(users, DEFAULT if c.user == NULL else c.user.name)
    cdef User u
    if c.user != NULL and line.size and user_read(c.user, line):
        if not may_listen_on(c):
            send_away(s, c)
        return
    if c.user != NULL:
        if not is_default(c.user.name) or line.size:
            send_away(s, c)
        else:
            forget_user(c)
    elif line.size:
        memset(&u, 0, sizeof(u))
        if not user_read(&u, line):
            user_release(&u)
            send_away(s, c)
        elif not become(c, &u) or not may_listen_on(c):
            send_away(s, c)


cdef bint notice_users(ClientSide* s) noexcept nogil:
    cdef int64_t applied = applied_load(s.front.member.applied)
    cdef int32_t slot
    cdef uint64_t version
    cdef const Root* root
    cdef Key users
    cdef bint changed
    cdef Client* c
    cdef size_t i
    if applied == s.users_checked_at:
        return False
    s.users_checked_at = applied
    root = versions_pin(s.front.store.versions, &slot)
    users = users_in(s.front.store.versions.base, root, &version)
    changed = version != s.users_version
    if changed:
        s.users_version = version
        for i in range(s.clients.size):
            c = s.clients.data[i]
            if c != NULL and c.fd >= 0 and c.authenticated:
                recheck_user(s, c, users)
    versions_unpin(s.front.store.versions, slot)
    return changed
