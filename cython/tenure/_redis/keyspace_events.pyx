"""Names of events, which are mostly those of commands; see `keyspace_events.pxd`. And how the setting is changed."""

from libc.stdint cimport uint32_t
from libc.string cimport memcmp, strcmp, strncmp

from tenure._core.vec cimport Vec
from tenure._redis.call cimport (
    FLAG_NO_MULTI, FLAG_NO_SCRIPT, FLAG_READ, FLAG_WRITE, GROUP_GENERIC, GROUP_GEO, GROUP_HASH, GROUP_LIST, GROUP_SERVER,
    GROUP_SET, GROUP_SORTED_SET, GROUP_STREAM, Call, Command, changed, say_error, say_ok,
)
from tenure._redis.table cimport declare
from tenure._store.codec cimport Reader, take_bytes, take_number
from tenure._store.effects cimport end_of, key_find
from tenure._store.keyspace_events cimport (
    NOTIFY_GENERIC, NOTIFY_HASH, NOTIFY_LIST, NOTIFY_SET, NOTIFY_SORTED_SET, NOTIFY_STREAM, NOTIFY_STRING, event_flags_read,
    event_flags_set, put_event,
)
from tenure._store.node cimport Item, Key

cdef enum:
    OTHER_NAMES = 34

cdef const char* other_names[2 * OTHER_NAMES]       # of a command, of its event; where they differ
other_names[:] = [
    b"setex", b"set", b"psetex", b"set", b"setnx", b"set", b"getset", b"set", b"mset", b"set", b"msetnx", b"set",
    b"bitop", b"set", b"incr", b"incrby", b"decr", b"incrby", b"decrby", b"incrby",
    b"unlink", b"del", b"getdel", b"del", b"pexpire", b"expire", b"expireat", b"expire", b"pexpireat", b"expire",
    b"getex", b"expire", b"lpushx", b"lpush", b"rpushx", b"rpush", b"blpop", b"lpop", b"brpop", b"rpop",
    b"rpoplpush", b"lmove", b"brpoplpush", b"lmove", b"blmove", b"lmove", b"hmset", b"hset", b"hsetnx", b"hset",
    b"smove", b"srem", b"zincrby", b"zincr", b"geoadd", b"zadd", b"bzpopmin", b"zpopmin", b"bzpopmax", b"zpopmax",
    b"copy", b"copy_to", b"sort", b"sortstore", b"pfmerge", b"pfadd", b"tenure.call", b"set",
]


cdef const char* event_of(const Command* command, bint first) noexcept nogil:
    cdef int i
    if strncmp(command.name, b"rename", 6) == 0:
        return b"rename_from" if first else b"rename_to"
    if strcmp(command.name, b"move") == 0:
        return b"move_from" if first else b"move_to"
    for i in range(OTHER_NAMES):
        if strcmp(command.name, other_names[2 * i]) == 0:
            return other_names[2 * i + 1]
    return command.name


cdef uint32_t notice_of(const Command* command) noexcept nogil:
    if command.group == GROUP_GENERIC:
        return NOTIFY_GENERIC
    if command.group == GROUP_LIST:
        return NOTIFY_LIST
    if command.group == GROUP_SET:
        return NOTIFY_SET
    if command.group == GROUP_HASH:
        return NOTIFY_HASH
    if command.group == GROUP_SORTED_SET or command.group == GROUP_GEO:
        return NOTIFY_SORTED_SET
    return NOTIFY_STREAM if command.group == GROUP_STREAM else NOTIFY_STRING


cdef bint tell_change(Call* c, uint32_t database, Key key, bint first) noexcept nogil:
    cdef const Item* item = key_find(c.store.versions.base, &c.store.versions.head, database, key)
    cdef const char* event = event_of(c.command, first)
    cdef bint told = put_event(&c.store.head, notice_of(c.command), event, database, key)
    if item == NULL and strcmp(event, b"del") != 0 and strcmp(event, b"rename_from") != 0 and strcmp(event, b"move_from") != 0:
        return told and put_event(&c.store.head, NOTIFY_GENERIC, b"del", database, key)
    if item != NULL and end_of(item) and strcmp(event, b"set") == 0:
        return told and put_event(&c.store.head, NOTIFY_GENERIC, b"expire", database, key)
    return told


cdef void tell_changes(Call* c) noexcept nogil:
    """Each key once, in the order in which they were changed."""
    cdef Vec[char]* noted = &c.store.head.changed
    cdef uint32_t database, last = 0
    cdef bint first = True
    cdef Key key, before
    cdef Reader r
    r.at = noted.data
    r.end = noted.data + noted.size
    r.bad = False
    before.size = 0
    while r.at < r.end and not c.full and not c.command.flags & FLAG_READ:
        database = <uint32_t>take_number(&r)
        key = take_bytes(&r)
        if first or database != last or key.size != before.size or memcmp(key.bytes, before.bytes, key.size) != 0:
            changed(c, tell_change(c, database, key, first))
        first = False
        before = key
        last = database
    noted.clear()


cdef void set_event_flags(Call* c) noexcept nogil:
    cdef uint32_t event_flags
    if not event_flags_read(c.arguments[1], &event_flags):
        say_error(c, b"ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid event class "
                     b"character. Use 'Ag$lshzxeKEtmdn'.")
    elif changed(c, event_flags_set(&c.store.head, c.arguments[1])):
        say_ok(c)


declare(b"tenure.notices", set_event_flags, 2, FLAG_WRITE | FLAG_NO_SCRIPT | FLAG_NO_MULTI, 0, 0, 0, GROUP_SERVER, b"7.0.0",
        b"What CONFIG SET notify-keyspace-events does.")
