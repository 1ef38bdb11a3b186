"""The ACL command. Queries read this member's committed state; changes go through _redis/users/user_changes.pyx.

The `acl_` functions are rows of the table in `operator_commands.pyx`.
"""

from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy, memset, strlen

from tenure._core.vec cimport Vec
from tenure._net.compiled cimport emit_array, emit_bulk, emit_map, emit_nil, emit_set, emit_simple, resp_parse_integer
from tenure._redis.compiled cimport Command, command_at, commands_count, effective_command, has_valid_arity, lookup_command
from tenure._redis.connections.requests.compiled cimport begin_atomic_write
from tenure._redis.connections.state.compiled cimport Client, ClientSide, put_bulk_text, put_error_reply, put_text
from tenure._redis.users.compiled cimport (
    ALLOWED, CATEGORY_COUNT, REFUSED_CHANNEL, REFUSED_COMMAND, Refusal, User, category_contains, category_name,
    check_permission, find_category, find_user_line, next_line, next_word, parse_user_name, read_user_lines, user_read,
    user_release,
)
from tenure._store.tree.compiled cimport Key, Root, versions_pin, versions_unpin

cdef extern from "<sys/random.h>" nogil:
    ssize_t getrandom(void* into, size_t size, unsigned int flags) noexcept

cdef enum:
    MAX_GENPASS_BYTES = 512    # bytes


cdef inline Key c_string_key(const char* text) noexcept nogil:
    cdef Key key
    key.bytes = text
    key.size = <uint32_t>strlen(text)
    return key


cdef bint is_default_user_missing(Key users) noexcept nogil:
    return find_user_line(users, c_string_key(b"default")).size == 0


cdef bint copy_users(ClientSide* s, Vec[char]* into) noexcept nogil:
    """Copy all user lines, always including one for `default`. False if out of memory."""
    cdef const char* free_line = b"user default on nopass ~* &* +@all\n"
    cdef int32_t slot
    cdef uint64_t version
    cdef bint enough = True
    cdef const Root* root
    cdef Key users
    if default_needs_password(s):
        free_line = b"user default on ~* &* +@all\n"
    root = versions_pin(s.front.store.versions, &slot)
    users = read_user_lines(s.front.store.versions.base, root, &version)
    into.clear()
    if is_default_user_missing(users):
        enough = put_text(into, free_line)
    enough = enough and into.append(users.bytes, users.size)
    versions_unpin(s.front.store.versions, slot)
    return enough


cdef inline Key buffer_as_key(const Vec[char]* lines) noexcept nogil:
    cdef Key text
    text.bytes = lines.data
    text.size = <uint32_t>lines.size
    return text


cdef bint acl_whoami(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    if c.user == NULL:
        return put_bulk_text(&c.output, b"default")
    return emit_bulk(&c.output, c.user.name.bytes, c.user.name.size)


cdef bint reply_user_lines(ClientSide* s, Client* c, bint names) noexcept nogil:
    cdef Vec[char] lines
    cdef Key text, line
    cdef int64_t found = 0
    cdef bint enough
    memset(&lines, 0, sizeof(lines))
    enough = copy_users(s, &lines)
    text = buffer_as_key(&lines)
    while next_line(&text, &line):
        found += 1
    enough = enough and emit_array(&c.output, found)
    text = buffer_as_key(&lines)
    while next_line(&text, &line):
        if names:
            line = parse_user_name(line)
        enough = enough and emit_bulk(&c.output, line.bytes, line.size)
    lines.release()
    return enough


cdef bint acl_users(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    return reply_user_lines(s, c, True)


cdef bint acl_list(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    return reply_user_lines(s, c, False)


# ------------------------------------------------------------------------------------------------------------- one user

cdef bint read_user(ClientSide* s, Key name, User* into, bint* enough) noexcept nogil:
    """Read the user `name` into `into`, which must be zeroed. Returns False if there is no such user or no memory."""
    cdef Vec[char] lines
    cdef Key line
    memset(&lines, 0, sizeof(lines))
    enough[0] = copy_users(s, &lines)
    line = find_user_line(buffer_as_key(&lines), name)
    if enough[0] and line.size:
        enough[0] = user_read(into, line)
    lines.release()
    return enough[0] and line.size != 0


cdef bint reply_rules(Vec[char]* out, const User* u, const char* marks) noexcept nogil:
    """Reply with the user's rules that start with a character in `marks`, as one string."""
    cdef Vec[char] text
    cdef Key line, word
    cdef bint enough = True
    memset(&text, 0, sizeof(text))
    line.bytes = u.line.data
    line.size = <uint32_t>u.line.size
    while next_word(&line, &word):
        if word.bytes[0] == marks[0] or word.bytes[0] == marks[1]:
            enough = enough and (text.size == 0 or text.push(c" ")) and text.append(word.bytes, word.size)
    enough = enough and emit_bulk(out, text.data, text.size)
    text.release()
    return enough


cdef bint acl_getuser(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    cdef Vec[char]* out = &c.output
    cdef bint enough
    cdef User u
    cdef size_t i
    memset(&u, 0, sizeof(u))
    if read_user(s, arguments[2], &u, &enough):
        enough = (
            emit_map(out, 6, c.protocol) and put_bulk_text(out, b"flags")
            and emit_set(out, 2 if u.without_password else 1, c.protocol) and put_bulk_text(out, b"on" if u.enabled else b"off")
            and (not u.without_password or put_bulk_text(out, b"nopass"))
            and put_bulk_text(out, b"passwords") and emit_array(out, u.passwords.size)
        )
        for i in range(u.passwords.size):
            enough = enough and emit_bulk(out, u.passwords.data[i].bytes, u.passwords.data[i].size)
        enough = (
            enough and put_bulk_text(out, b"commands") and reply_rules(out, &u, b"+-")
            and put_bulk_text(out, b"keys") and reply_rules(out, &u, b"~~")
            and put_bulk_text(out, b"channels") and reply_rules(out, &u, b"&&")
            and put_bulk_text(out, b"selectors") and emit_array(out, 0)
        )
    elif enough:
        enough = emit_nil(out, c.protocol)
    user_release(&u)
    return enough


cdef bint reply_dry_run(
        ClientSide* s, Client* c, const User* u, const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef char text[256]
    cdef uint32_t at
    cdef Command row
    cdef Refusal why = check_permission(u, effective_command(s.front.store.slot_share, command, &row), arguments, count, &at)
    if why == ALLOWED:
        return emit_simple(&c.output, b"OK")
    if why == REFUSED_COMMAND:
        snprintf(text, sizeof(text), b"This user has no permissions to run the '%s' command", command.name)
    else:
        snprintf(
            text, sizeof(text), b"This user has no permissions to access the '%.*s' %s",
            <int>min(arguments[at].size, <uint32_t>128), arguments[at].bytes, b"channel" if why == REFUSED_CHANNEL else b"key")
    return put_bulk_text(&c.output, text)


cdef bint put_error_with_name(Vec[char]* out, const char* form, Key name) noexcept nogil:
    cdef char text[256]
    snprintf(text, sizeof(text), form, <int>min(name.size, <uint32_t>128), name.bytes)
    return put_error_reply(out, text)


cdef bint acl_dryrun(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    cdef const Command* command = lookup_command(arguments + 3, count - 3)
    cdef bint enough
    cdef User u
    memset(&u, 0, sizeof(u))
    if not read_user(s, arguments[2], &u, &enough):
        enough = enough and put_error_with_name(&c.output, b"ERR User '%.*s' not found", arguments[2])
    elif command == NULL:
        enough = put_error_with_name(&c.output, b"ERR Command '%.*s' not found", arguments[3])
    elif not has_valid_arity(command, count - 3):
        enough = put_error_with_name(&c.output, b"ERR wrong number of arguments for '%.*s' command", c_string_key(command.name))
    else:
        enough = reply_dry_run(s, c, &u, command, arguments + 3, count - 3)
    user_release(&u)
    return enough


# ------------------------------------------------------------------------------------------------------------- changes

cdef bint send_atomic_write(
        ClientSide* s, Client* c, const char* name, const Key* arguments, uint32_t count) noexcept nogil:
    """Send the arguments after ACL and its subcommand to the leader, under an internal command name."""
    cdef Key* words = <Key*>malloc((count - 1) * sizeof(Key))
    cdef bint enough
    if words == NULL:
        return False
    words[0] = c_string_key(name)
    memcpy(words + 1, arguments + 2, (count - 2) * sizeof(Key))
    enough = begin_atomic_write(s, c, words, count - 1)
    free(words)
    return enough


cdef bint acl_setuser(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    return send_atomic_write(s, c, b"tenure.user", arguments, count)


cdef bint acl_deluser(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    return send_atomic_write(s, c, b"tenure.users.gone", arguments, count)


# ----------------------------------------------------------------------------------------------------- other subcommands

cdef bint acl_cat(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    cdef Vec[char]* out = &c.output
    cdef int32_t category = 0
    cdef uint32_t i, found = 0
    cdef Command row
    cdef bint enough
    if count == 2:
        enough = emit_array(out, CATEGORY_COUNT)
        for category in range(<int32_t>CATEGORY_COUNT):
            enough = enough and put_bulk_text(out, category_name(category) + 1)
        return enough
    category = find_category(arguments[2]) if arguments[2].size and arguments[2].bytes[0] != c"@" else -1
    if category < 0:
        return put_error_with_name(out, b"ERR Unknown category '%.*s'", arguments[2])
    for i in range(commands_count()):
        found += category_contains(category, effective_command(s.front.store.slot_share, command_at(i), &row))
    enough = emit_array(out, found)
    for i in range(commands_count()):
        if category_contains(category, effective_command(s.front.store.slot_share, command_at(i), &row)):
            enough = enough and put_bulk_text(out, command_at(i).name)
    return enough


cdef bint acl_genpass(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    cdef uint8_t bytes[MAX_GENPASS_BYTES]
    cdef char letters[2 * MAX_GENPASS_BYTES]
    cdef int64_t bits = 256
    cdef uint32_t i, size
    if (count == 3
            and (not resp_parse_integer(arguments[2].bytes, arguments[2].size, &bits)
                 or not 0 < bits <= 8 * MAX_GENPASS_BYTES)):
        return put_error_reply(
            &c.output, b"ERR ACL GENPASS argument must be the number of bits for the output password, a positive number "
            b"up to 4096")
    size = <uint32_t>(bits + 3) // 4
    if getrandom(bytes, sizeof(bytes), 0) != sizeof(bytes):
        return put_error_reply(&c.output, b"ERR could not get random bytes from the operating system")
    for i in range(size):
        letters[i] = b"0123456789abcdef"[(bytes[i // 2] >> (4 * (i % 2))) & 15]
    return emit_bulk(&c.output, letters, size)
