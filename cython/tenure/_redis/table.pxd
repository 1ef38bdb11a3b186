# The command table: each command's name, arity, flags, key positions, summary and function.
#
# Each family of commands (strings, hashes, ...) is a file. The file has functions that take a `Call`, and ends with one
# `declare` for each command. COMMAND, the checks of every request, the documentation and the tests read this table, so a new
# command needs only a row and a function.
#
# The table is filled while `commands` and `connections` are imported, which must happen before a thread reads it without
# the GIL (`load_request_languages`). It does not change afterwards, so any thread may read it.

from libc.stdint cimport int32_t, uint32_t

from tenure._store.tree.compiled cimport Key


# Adds a command to the table. Call at import time. The strings are not copied, so they must be literals.
cdef int declare(
    const char* name, void (*run)(Call* call) noexcept nogil, int32_t arity, uint32_t flags, int32_t first_key,
    int32_t last_key, int32_t key_step, CommandGroup group, const char* since, const char* summary) except -1
# Declares a connection command. The front end identifies it by the number `session`.
cdef int declare_session(
    const char* name, int32_t session, int32_t arity, uint32_t flags, CommandGroup group, const char* since,
    const char* summary) except -1

# Finds a request's command or subcommand, ignoring case. Null if there is none.
cdef const Command* lookup_command(const Key* arguments, uint32_t count) noexcept nogil
cdef uint32_t commands_count() noexcept nogil
cdef const Command* command_at(uint32_t i) noexcept nogil       # commands are sorted by name
# Runs the HELP subcommand of a container command: replies with each subcommand's name and summary.
cdef void reply_help(Call* c) noexcept nogil
cdef bint has_valid_arity(const Command* command, uint32_t count) noexcept nogil
