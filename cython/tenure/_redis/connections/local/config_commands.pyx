"""CONFIG GET, CONFIG SET and related subcommands."""

from libc.stdint cimport int32_t, int64_t, uint32_t
from libc.string cimport memcpy

from tenure._core.vec cimport Vec
from tenure._net.compiled cimport emit_bulk, emit_map, emit_simple, resp_format_integer, resp_parse_integer
from tenure._redis.compiled cimport pattern_matches
from tenure._redis.connections.requests.compiled cimport begin_atomic_write
from tenure._redis.connections.state.compiled cimport (
    Client, ClientSide, Front, is_keyword, put_arity_error, put_bulk_text, put_error_reply, reply_unknown_subcommand,
    text_key,
)
from tenure._redis.scripting.compiled cimport busy_threshold_ms
from tenure._store.state.compiled cimport event_flags_letters
from tenure._store.tree.compiled cimport Key, Root, versions_pin, versions_unpin

cdef enum:
    FIXED_SETTING_COUNT = 12
    GROUP_SETTING_COUNT = 4
    SETTING_COUNT = 16

cdef const char* group_setting_names[GROUP_SETTING_COUNT]
group_setting_names[:] = [b"notify-keyspace-events", b"maxmemory", b"maxmemory-policy", b"evictable-databases"]


cdef void list_fixed_settings(const Front* f, const char** names, const char** texts, int64_t* numbers) noexcept nogil:
    """List the settings that are fixed at start. Where `texts[i]` is null, the value is `numbers[i]`."""
    cdef int i
    names[0] = b"save"
    texts[0] = b""
    names[1] = b"appendonly"
    texts[1] = b"yes"                                     # every acknowledged write is in the log
    names[2] = b"appendfsync"
    texts[2] = b"always"
    names[3] = b"maxmemory-samples"
    texts[3] = b"5"
    names[4] = b"lua-time-limit"                          # the old name of busy-reply-threshold
    texts[4] = NULL
    names[5] = b"databases"
    texts[5] = b"16"
    names[6] = b"timeout"
    texts[6] = b"0"
    names[7] = b"bind"
    texts[7] = f.config.address
    for i in range(8, FIXED_SETTING_COUNT):
        texts[i] = NULL
    names[8] = b"port"
    numbers[8] = f.port
    names[9] = b"maxclients"
    numbers[9] = f.config.max_clients
    names[10] = b"proto-max-bulk-len"
    numbers[10] = f.config.limits.argument_bytes
    names[11] = b"busy-reply-threshold"
    numbers[11] = numbers[4] = busy_threshold_ms()


cdef bint matches_setting_name(Key pattern, const char* name) noexcept nogil:
    """Whether the glob pattern matches the setting's name, ignoring case."""
    cdef char lower[64]
    cdef uint32_t i
    if pattern.size > sizeof(lower):
        return False
    for i in range(pattern.size):
        lower[i] = pattern.bytes[i] + 32 if c"A" <= pattern.bytes[i] <= c"Z" else pattern.bytes[i]
    pattern.bytes = lower
    return pattern_matches(pattern, text_key(name))


cdef bint setting_has_value(const Front* f, const Key* name, Key value) noexcept nogil:
    """Whether a setting already has this value. Programs often set values redundantly."""
    cdef const char* names[SETTING_COUNT]
    cdef const char* texts[SETTING_COUNT]
    cdef int64_t numbers[SETTING_COUNT]
    cdef int64_t number
    cdef int32_t i
    list_fixed_settings(f, names, texts, numbers)
    for i in range(FIXED_SETTING_COUNT):
        if is_keyword(name, names[i]):
            if texts[i] != NULL:
                return is_keyword(&value, texts[i])
            return resp_parse_integer(value.bytes, value.size, &number) and number == numbers[i]
    return False


cdef bint is_group_setting(const Key* name) noexcept nogil:
    cdef int i
    for i in range(GROUP_SETTING_COUNT):
        if is_keyword(name, group_setting_names[i]):
            return True
    return False


cdef bint may_set_config(const Front* f, const Key* arguments, uint32_t count) noexcept nogil:
    """A fixed setting can only be set to its current value."""
    cdef uint32_t i
    for i in range(2, count, 2):
        if not is_group_setting(&arguments[i]) and not setting_has_value(f, &arguments[i], arguments[i + 1]):
            return False
    return True


cdef uint32_t group_setting_arguments(const Front* f, const Key* arguments, uint32_t count, Key* words) noexcept nogil:
    """If a CONFIG request is a valid SET of settings that the group stores, fills `words` with the command for the
    leader. Returns the number of arguments, or 0 for any other request.
    """
    cdef uint32_t used = 1, i, last
    cdef int setting
    if not is_keyword(&arguments[1], b"set") or count % 2 or not may_set_config(f, arguments, count):
        return 0
    for setting in range(GROUP_SETTING_COUNT):
        last = 0
        for i in range(2, count, 2):
            if is_keyword(&arguments[i], group_setting_names[setting]):
                last = i
        if last:
            words[used], words[used + 1] = arguments[last], arguments[last + 1]
            used += 2
    if used == 3 and is_keyword(&words[1], group_setting_names[0]):     # leaders of all releases know this command
        words[0], words[1] = text_key(b"tenure.notices"), words[2]
        return 2
    words[0] = text_key(b"tenure.config")
    return used if used > 1 else 0


cdef bint set_config(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    cdef Key words[MAX_SETTING_ARGUMENTS]
    cdef uint32_t used = group_setting_arguments(s.front, arguments, count, words)
    if used:
        return begin_atomic_write(s, c, words, used)
    if may_set_config(s.front, arguments, count):
        return emit_simple(&c.output, b"OK")
    return put_error_reply(
        &c.output, b"ERR CONFIG SET changes only maxmemory, maxmemory-policy, evictable-databases and notify-keyspace-events; "
        b"set everything else in the member's startup settings")


cdef void read_event_flags(const Front* f, char* into, size_t size) noexcept nogil:
    """Copy the group's `notify-keyspace-events` letters, zero-terminated."""
    cdef int32_t slot
    cdef const Root* root = versions_pin(f.store.versions, &slot)
    cdef Key letters = event_flags_letters(f.store.versions.base, root)
    cdef size_t taken = min(<size_t>letters.size, size - 1)
    memcpy(into, letters.bytes, taken)
    into[taken] = 0
    versions_unpin(f.store.versions, slot)


cdef bint config(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    """Run a CONFIG subcommand. Returns False if out of memory."""
    cdef const Front* f = s.front
    cdef char letters[64]
    cdef MemorySettingsInfo memory
    cdef Vec[char]* out = &c.output
    cdef const char* names[SETTING_COUNT]
    cdef const char* texts[SETTING_COUNT]
    cdef int64_t numbers[SETTING_COUNT]
    cdef char digits[20]
    cdef int32_t found = 0, i
    cdef uint32_t k
    cdef const Key* chosen[SETTING_COUNT]               # for each setting, the pattern that matched it
    cdef bint enough
    if is_keyword(&arguments[1], b"resetstat") and count == 2:
        reset_statistics(f)
        return emit_simple(out, b"OK")
    if is_keyword(&arguments[1], b"rewrite") and count == 2:
        return put_error_reply(out, b"ERR The server is running without a config file")
    if is_keyword(&arguments[1], b"set") and count >= 4 and count % 2 == 0:
        return set_config(s, c, arguments, count)
    if not is_keyword(&arguments[1], b"get"):
        if is_keyword(&arguments[1], b"set") or is_keyword(&arguments[1], b"resetstat"):
            return put_arity_error(out, b"config", arguments[1].bytes, arguments[1].size)
        return reply_unknown_subcommand(out, b"config", &arguments[1])
    if count < 3:
        return put_arity_error(out, b"config", arguments[1].bytes, arguments[1].size)
    list_fixed_settings(f, names, texts, numbers)
    read_event_flags(f, letters, sizeof(letters))
    read_memory_settings(f, &memory)
    for i in range(GROUP_SETTING_COUNT):
        names[FIXED_SETTING_COUNT + i] = group_setting_names[i]
    texts[FIXED_SETTING_COUNT] = letters
    texts[FIXED_SETTING_COUNT + 1] = NULL
    numbers[FIXED_SETTING_COUNT + 1] = memory.limit
    texts[FIXED_SETTING_COUNT + 2] = memory.policy
    texts[FIXED_SETTING_COUNT + 3] = memory.databases
    for i in range(SETTING_COUNT):
        chosen[i] = NULL
        for k in range(2, count):
            if chosen[i] == NULL and matches_setting_name(arguments[k], names[i]):
                chosen[i] = &arguments[k]
        if chosen[i] != NULL:
            found += 1
    enough = emit_map(out, found, c.protocol)
    for i in range(SETTING_COUNT):
        if chosen[i] != NULL:
            if is_keyword(chosen[i], names[i]):
                enough = enough and emit_bulk(out, chosen[i].bytes, chosen[i].size)     # echo the client's spelling
            else:
                enough = enough and put_bulk_text(out, names[i])
            if texts[i] != NULL:
                enough = enough and put_bulk_text(out, texts[i])
            else:
                enough = enough and emit_bulk(out, digits, resp_format_integer(numbers[i], digits))
    return enough
