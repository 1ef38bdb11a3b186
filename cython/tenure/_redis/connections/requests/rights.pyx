"""Checks a client's ACL permissions. A stored user's requests go to the leader as `tenure.as USER COMMAND...`, and
are checked again there (_redis/commands/request.pyx). If the group does not store `default`, that user's requests have no
such prefix, since leaders of earlier releases would refuse it.
"""

from libc.stdint cimport uint32_t
from libc.stdio cimport snprintf
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy

from tenure._core.blob cimport Blob
from tenure._redis.commands.compiled cimport put_command_part, request_new
from tenure._redis.connections.state.compiled cimport (
    SESSION_AUTH, SESSION_CLIENT, SESSION_COMMAND, SESSION_CONFIG, SESSION_HELLO, SESSION_PUBSUB, SESSION_QUIT,
    SESSION_RESET,
)
from tenure._redis.users.compiled cimport (
    ALLOWED, REFUSAL_BYTES, REFUSED_COMMAND, Refusal, User, check_permission, format_refusal,
)
from tenure._store.tree.compiled cimport literal_key

cdef enum:
    MAX_SUBCOMMAND_BYTES = 64


cdef inline bint has_subcommands(const Command* command) noexcept nogil:
    """Whether this row of the table stands for a whole family of subcommands."""
    return command.session == SESSION_CLIENT or command.session == SESSION_CONFIG or command.session == SESSION_COMMAND or (
        command.session == SESSION_PUBSUB)


cdef inline int copy_lowercase(Key word, char* into) noexcept nogil:
    cdef uint32_t i, size = min(word.size, <uint32_t>MAX_SUBCOMMAND_BYTES)
    for i in range(size):
        into[i] = word.bytes[i] + 32 if c"A" <= word.bytes[i] <= c"Z" else word.bytes[i]
    return <int>size


cdef bint is_forbidden(
        const Client* c, const Command* command, const Key* arguments, uint32_t count, char* refusal) noexcept nogil:
    cdef char word[MAX_SUBCOMMAND_BYTES]
    cdef Refusal why
    cdef uint32_t at
    if c.user == NULL or c.user.unrestricted or command.session == SESSION_AUTH or command.session == SESSION_HELLO or (
            command.session == SESSION_QUIT or command.session == SESSION_RESET):
        return False
    why = check_permission(c.user, command, arguments, count, &at)
    if why == REFUSED_COMMAND and count > 1 and has_subcommands(command):
        snprintf(
            refusal, REFUSAL_BYTES, b"NOPERM this user has no permissions to run the '%s|%.*s' command", command.name,
            copy_lowercase(arguments[1], word), word)
    elif why != ALLOWED:
        format_refusal(why, command, refusal)
    return why != ALLOWED


cdef Key script_user_name(const Client* c) noexcept nogil:
    """The user whose rules apply inside a script that runs on this member; empty if it is unrestricted."""
    return c.user.name if c.user != NULL and not c.user.unrestricted else Key(NULL, 0)


cdef const Key* prepend_user(const User* user, const Key* arguments, uint32_t* count) noexcept nogil:
    """Prefix the arguments with `tenure.as USER`, in a new array that the caller frees; null if out of memory.

    Without a stored user, returns `arguments` itself.
    """
    cdef Key* words
    if user == NULL:
        return arguments
    words = <Key*>malloc((count[0] + 2) * sizeof(Key))
    if words != NULL:
        words[0] = literal_key(b"tenure.as")
        words[1] = user.name
        memcpy(words + 2, arguments, count[0] * sizeof(Key))
        count[0] += 2
    return words


cdef Blob* request_new_with_user(
        const Client* c, const Command* command, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil:
    """Like `request_new`, but adds the client's user, so that the leader checks its current permissions, even in scripts."""
    cdef const Key* words = prepend_user(c.user, arguments, &count)
    cdef Blob* request = request_new(c.protocol, database, words, count) if words != NULL else NULL
    if words != arguments:
        free(<void*>words)
    return request


cdef bint put_part_with_user(
        Vec[char]* parts, const Client* c, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil:
    cdef const Key* words = prepend_user(c.user, arguments, &count)
    cdef bint enough = words != NULL and put_command_part(parts, database, words, count)
    if words != arguments:
        free(<void*>words)
    return enough
