"""Emits the keyspace events of Redis commands."""

from libc.stdint cimport uint32_t
from libc.string cimport strcmp

from tenure._store.state.compiled cimport (
    NOTIFY_GENERIC, NOTIFY_HASH, NOTIFY_LIST, NOTIFY_SET, NOTIFY_SORTED_SET, NOTIFY_STREAM, NOTIFY_STRING, put_change_events,
    put_event,
)
from tenure._store.tree.compiled cimport Key

cdef enum:
    EVENT_OVERRIDE_COUNT = 34

cdef const char* event_overrides[2 * EVENT_OVERRIDE_COUNT]  # (command, event) pairs whose names differ; "" means no event
event_overrides[:] = [
    b"setex", b"set", b"psetex", b"set", b"setnx", b"set", b"getset", b"set", b"mset", b"set", b"msetnx", b"set",
    b"bitop", b"set", b"incr", b"incrby", b"decr", b"incrby", b"decrby", b"incrby", b"bitfield", b"setbit",
    b"lpushx", b"lpush", b"rpushx", b"rpush", b"blpop", b"lpop", b"brpop", b"rpop", b"hmset", b"hset",
    b"hsetnx", b"hset", b"geoadd", b"zadd", b"bzpopmin", b"zpopmin", b"bzpopmax", b"zpopmax", b"sort", b"sortstore",
    b"pfmerge", b"pfadd", b"georadius", b"georadiusstore", b"georadiusbymember", b"georadiusstore",
    b"xgroup|create", b"xgroup-create", b"xgroup|setid", b"xgroup-setid", b"xgroup|destroy", b"xgroup-destroy",
    b"xgroup|delconsumer", b"xgroup-delconsumer", b"xgroup|createconsumer", b"", b"xreadgroup", b"", b"xack", b"",
    b"xclaim", b"", b"xautoclaim", b"", b"tenure.count", b"incrby",
]


cdef const char* command_event_name(const Command* command) noexcept nogil:
    cdef int i
    for i in range(EVENT_OVERRIDE_COUNT):
        if strcmp(command.name, event_overrides[2 * i]) == 0:
            return event_overrides[2 * i + 1]
    return command.name


cdef uint32_t command_event_class(const Command* command) noexcept nogil:
    if command.group == GROUP_GENERIC:
        return NOTIFY_LIST if strcmp(command.name, b"sort") == 0 else NOTIFY_GENERIC
    if command.group == GROUP_LIST:
        return NOTIFY_LIST
    if command.group == GROUP_SET:
        return NOTIFY_SET
    if command.group == GROUP_HASH:
        return NOTIFY_HASH
    if command.group == GROUP_SORTED_SET or command.group == GROUP_GEO:
        return NOTIFY_SORTED_SET
    return NOTIFY_STREAM if command.group == GROUP_STREAM else NOTIFY_STRING


cdef void emit_change_events(Call* c, const char* event) noexcept nogil:
    if c.store.head.changed_keys.size and event[0] and not c.store_full:
        record_write_result(c, put_change_events(&c.store.head, command_event_class(c.command), event))
    c.store.head.changed_keys.clear()


cdef void emit_command_events(Call* c) noexcept nogil:
    emit_change_events(c, command_event_name(c.command))


cdef void emit_event(Call* c, uint32_t event_class, const char* event, uint32_t database, Key key) noexcept nogil:
    c.store.head.changed_keys.clear()
    record_write_result(c, put_event(&c.store.head, event_class, event, database, key))
