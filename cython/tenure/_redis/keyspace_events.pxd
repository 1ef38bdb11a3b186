# The keyspace events of Redis commands; see `_store/state/keyspace_events.pxd`.
#
# Most commands need no code for events: after a command, each key that it changed gets an event named after the command. A
# command whose events depend on its arguments emits them itself. If the store has no space for an event, the call becomes
# `store_full`.

from libc.stdint cimport uint32_t

from tenure._store.tree.compiled cimport Key

# Call after a command. Publishes the command's default event for the changes that have no event yet.
cdef void emit_command_events(Call* c) noexcept nogil
# Publishes `event` for the changes since the last emitted event.
cdef void emit_change_events(Call* c, const char* event) noexcept nogil
# Publishes this one event. The changes since the last emitted event get no other event.
cdef void emit_event(Call* c, uint32_t event_class, const char* event, uint32_t database, Key key) noexcept nogil
