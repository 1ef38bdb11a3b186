"""The table of commands: for each its name, arity, flags, the positions of its keys, its summary, and the function that
carries it out.

A family of commands (strings, hashes, ...) is a module: functions that take a `Call`, and at its end a row for each by
`declare`. COMMAND, the checks of every request, the documentation and the tests read this table, so a new command is a
row and a function.

The table is filled while modules are imported (`commands/every.pyx` names them) and does not change afterwards; any
thread may read it.
"""

from libc.stdint cimport int32_t, uint32_t

from tenure._redis.call cimport Call, Command, CommandGroup, Key


# At import. The texts are literals.
cdef int declare(
    const char* name, void (*run)(Call* call) noexcept nogil, int32_t arity, uint32_t flags, int32_t first_key,
    int32_t last_key, int32_t key_step, CommandGroup group, const char* since, const char* summary) except -1
# Declares a connection command, which the front end knows by this number.
cdef int declare_session(
    const char* name, int32_t session, int32_t arity, uint32_t flags, CommandGroup group, const char* since,
    const char* summary) except -1

# Finds a request's command or subcommand, ignoring case. Null: there is none.
cdef const Command* command_of(const Key* arguments, uint32_t count) noexcept nogil
cdef uint32_t commands_count() noexcept nogil
cdef const Command* command_at(uint32_t i) noexcept nogil       # by name
# HELP of a command that has subcommands: what the table says of each.
cdef void reply_help(Call* c) noexcept nogil
cdef bint arity_fits(const Command* command, uint32_t count) noexcept nogil
