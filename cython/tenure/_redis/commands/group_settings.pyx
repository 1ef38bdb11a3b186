"""The commands that change a group's replicated settings.

`connections/local/config_commands.pyx` sends TENURE.CONFIG for CONFIG SET.
"""

from libc.stdint cimport INT64_MAX, UINT64_MAX, int64_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memset

from tenure._redis.compiled cimport (
    FLAG_ADMIN, FLAG_COMPOUND, FLAG_DANGEROUS, FLAG_NO_MULTI, FLAG_NO_SCRIPT, FLAG_WRITE, GROUP_GENERIC, GROUP_SERVER, Call,
    declare, is_keyword, parse_integer_or_reply, parse_unsigned, record_write_result, reply_error, reply_ok,
    reply_syntax_error,
)
from tenure._store.state.compiled cimport (
    MARK_BY_DEFAULT, MARK_ENTRIES, MARK_ENTRIES_BY_DEFAULT, MARK_PROTECTED, MARK_RESULTS_BY_DEFAULT, MARK_WHOLE,
    MAX_CACHE_PREFIX_BYTES, POLICY_COUNT, PREFIX_LIST_FULL, PREFIX_STORED, SETTING_DATABASES, SETTING_LIMIT, SETTING_POLICY,
    Announcement, CacheMark, MemorySetting, announce_cache_prefix, change_memory_setting, event_flags_set, mark_database,
    parse_event_flags, policy_name, store_reload_settings, update_can_evict,
)
from tenure._store.tree.compiled cimport INTERNAL_DATABASE, Key, literal_key

cdef enum:
    MEMORY_UNIT_COUNT = 8

cdef struct GroupSetting:
    bint is_event_setting
    MemorySetting which
    uint64_t value

cdef const char* unit_names[MEMORY_UNIT_COUNT]
cdef uint64_t unit_bytes[MEMORY_UNIT_COUNT]
unit_names[:] = [b"", b"b", b"k", b"kb", b"m", b"mb", b"g", b"gb"]
unit_bytes[:] = [1, 1, 1000, 1 << 10, 1_000_000, 1 << 20, 1_000_000_000, 1 << 30]


cdef Key split_leading_digits(Key* text) noexcept nogil:
    cdef Key digits = Key(text.bytes, 0)
    while digits.size < text.size and c"0" <= text.bytes[digits.size] <= c"9":
        digits.size += 1
    text[0] = Key(text.bytes + digits.size, text.size - digits.size)
    return digits


cdef bint parse_memory_limit(Key text, uint64_t* bytes) noexcept nogil:
    """Parse a memory limit such as 100mb. 0 means no limit, and becomes UINT64_MAX."""
    cdef int i
    if parse_unsigned(split_leading_digits(&text), bytes):
        for i in range(MEMORY_UNIT_COUNT):
            if is_keyword(text, unit_names[i]) and bytes[0] <= <uint64_t>INT64_MAX // unit_bytes[i]:
                bytes[0] = bytes[0] * unit_bytes[i] if bytes[0] else UINT64_MAX
                return True
    return False


cdef bint parse_policy(Key text, uint64_t* policy) noexcept nogil:
    policy[0] = 0
    while policy[0] < POLICY_COUNT and not is_keyword(text, policy_name(policy[0])):
        policy[0] += 1
    return policy[0] < POLICY_COUNT


cdef bint parse_databases(Key text, uint64_t* databases) noexcept nogil:
    """Parse database numbers, separated by commas or spaces, into a bit mask."""
    cdef uint64_t number
    databases[0] = 0
    while text.size:
        if text.bytes[0] == c"," or text.bytes[0] == c" ":
            text = Key(text.bytes + 1, text.size - 1)
        elif parse_unsigned(split_leading_digits(&text), &number) and number < INTERNAL_DATABASE:
            databases[0] |= <uint64_t>1 << number
        else:
            return False
    return True


cdef bint refuse_setting(Call* c, Key name, const char* why) noexcept nogil:
    cdef char text[320]
    snprintf(
        text, sizeof(text), b"ERR CONFIG SET failed (possibly related to argument '%.*s') - %s",
        <int>min(name.size, <uint32_t>64), name.bytes, why)
    reply_error(c, text)
    return False


cdef bint parse_group_setting(Call* c, Key name, Key text, GroupSetting* setting) noexcept nogil:
    """Parse one setting's name and value. If either is invalid, reply with an error and return False."""
    cdef uint32_t event_flags
    memset(setting, 0, sizeof(GroupSetting))
    if is_keyword(name, b"maxmemory"):
        setting.which = SETTING_LIMIT
        return parse_memory_limit(text, &setting.value) or refuse_setting(c, name, b"argument must be a memory value")
    if is_keyword(name, b"maxmemory-policy"):
        setting.which = SETTING_POLICY
        return parse_policy(text, &setting.value) or refuse_setting(
            c, name, b"argument(s) must be one of the following: volatile-lru, volatile-lfu, volatile-random, volatile-ttl, "
            b"allkeys-lru, allkeys-lfu, allkeys-random, noeviction")
    if is_keyword(name, b"evictable-databases"):
        setting.which = SETTING_DATABASES
        return parse_databases(text, &setting.value) or refuse_setting(
            c, name, b"argument must be numbers from 0 to 15, such as 1,2")
    if not is_keyword(name, b"notify-keyspace-events"):
        return refuse_setting(c, name, b"the group does not store this setting")
    setting.is_event_setting = True
    return parse_event_flags(text, &event_flags) or refuse_setting(
        c, name, b"Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")


cdef bint store_setting(Call* c, const GroupSetting* setting, Key text) noexcept nogil:
    if setting.is_event_setting:
        return record_write_result(c, event_flags_set(&c.store.head, text))
    return record_write_result(c, change_memory_setting(&c.store.head, &c.store.startup_settings, setting.which, setting.value))


cdef void tenure_config(Call* c) noexcept nogil:
    """TENURE.CONFIG name value [name value ...]. Changes all the settings, or none of them."""
    cdef GroupSetting setting
    cdef uint32_t i
    if c.count % 2 == 0:
        reply_syntax_error(c)
        return
    for i in range(1, c.count, 2):
        if not parse_group_setting(c, c.arguments[i], c.arguments[i + 1], &setting):
            return
    for i in range(1, c.count, 2):
        parse_group_setting(c, c.arguments[i], c.arguments[i + 1], &setting)
        if not store_setting(c, &setting, c.arguments[i + 1]):
            return
    store_reload_settings(c.store)
    update_can_evict(c.store)
    reply_ok(c)


cdef void set_event_flags(Call* c) noexcept nogil:
    cdef GroupSetting setting
    if parse_group_setting(c, literal_key(b"notify-keyspace-events"), c.arguments[1], &setting) and store_setting(
            c, &setting, c.arguments[1]):
        reply_ok(c)


cdef bint parse_cache_database(Call* c, uint32_t* database) noexcept nogil:
    """Parse the first argument. If it is invalid, reply with an error and return False."""
    cdef int64_t number
    if not parse_integer_or_reply(c, c.arguments[1], &number):
        return False
    if not 0 < number < INTERNAL_DATABASE:
        reply_error(c, b"ERR a cache's database is one from 1 to 15; database 0 is evicted only by maxmemory-policy")
        return False
    database[0] = <uint32_t>number
    return True


cdef void announce_prefix(Call* c) noexcept nogil:
    cdef uint32_t database
    cdef Announcement result
    if not parse_cache_database(c, &database):
        return
    if c.arguments[3].size > MAX_CACHE_PREFIX_BYTES:
        reply_error(c, b"ERR a cache's prefix must be at most 500 bytes long")
        return
    result = announce_cache_prefix(&c.store.head, database, c.arguments[3])
    if result == PREFIX_LIST_FULL:
        reply_error(c, b"ERR the database has keys under 256 prefixes: delete those of an old one, or use another database")
    elif record_write_result(c, result == PREFIX_STORED):
        update_can_evict(c.store)
        reply_ok(c)


cdef void tenure_evictable(Call* c) noexcept nogil:
    """TENURE.EVICTABLE database [YES [ENTRIES] | DEFAULT [ENTRIES | RESULTS] | NO | PREFIX prefix]

    A cache sends it on every start. Leaders of release c2fd04af refuse PREFIX.
    """
    cdef uint32_t database
    cdef bint is_for_entries = c.count == 4 and is_keyword(c.arguments[3], b"entries")
    cdef bint has_choice = c.count == 3 or is_for_entries
    cdef CacheMark mark
    if c.count == 4 and is_keyword(c.arguments[2], b"prefix"):
        announce_prefix(c)
        return
    if c.count == 2 or (has_choice and is_keyword(c.arguments[2], b"default")):
        mark = MARK_ENTRIES_BY_DEFAULT if is_for_entries else MARK_BY_DEFAULT
    elif c.count == 4 and is_keyword(c.arguments[2], b"default") and is_keyword(c.arguments[3], b"results"):
        mark = MARK_RESULTS_BY_DEFAULT
    elif has_choice and is_keyword(c.arguments[2], b"yes"):
        mark = MARK_ENTRIES if is_for_entries else MARK_WHOLE
    elif c.count == 3 and is_keyword(c.arguments[2], b"no"):
        mark = MARK_PROTECTED
    else:
        reply_syntax_error(c)
        return
    if parse_cache_database(c, &database) and record_write_result(
            c, mark_database(&c.store.head, &c.store.startup_settings, database, mark)):
        store_reload_settings(c.store)
        update_can_evict(c.store)
        reply_ok(c)


declare(b"tenure.config", tenure_config, -3, FLAG_WRITE | FLAG_COMPOUND | FLAG_ADMIN | FLAG_NO_SCRIPT | FLAG_NO_MULTI, 0, 0, 0,
        GROUP_SERVER, b"7.4.0", b"What CONFIG SET does with the settings of memory.")
declare(b"tenure.evictable", tenure_evictable, -2, FLAG_WRITE | FLAG_COMPOUND | FLAG_DANGEROUS | FLAG_NO_SCRIPT, 0, 0, 0,
        GROUP_GENERIC, b"7.4.0", b"Says whether the keys of a database may be evicted.")
declare(b"tenure.notices", set_event_flags, 2, FLAG_WRITE | FLAG_NO_SCRIPT | FLAG_NO_MULTI, 0, 0, 0, GROUP_SERVER, b"7.0.0",
        b"What CONFIG SET notify-keyspace-events does.")
