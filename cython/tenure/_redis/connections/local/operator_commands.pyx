"""The table of the administrative commands other than INFO and CLIENT.

Each row of `OPERATIONS` has a fixed answer, a refusal, or a function.
"""

from libc.stdint cimport int64_t, uint32_t
from libc.string cimport memset, strcmp, strlen

from tenure._core.compiled cimport clock_wall_ms
from tenure._core.posix cimport close
from tenure._core.vec cimport Vec
from tenure._net.compiled cimport emit_array, emit_integer, emit_map, emit_raw, resp_parse_integer
from tenure._redis.compiled cimport (
    FLAG_ADMIN, FLAG_DANGEROUS, FLAG_NO_MULTI, FLAG_NO_SCRIPT, GROUP_CLUSTER, GROUP_CONNECTION, GROUP_GENERIC, GROUP_SERVER,
    Command, CommandGroup, declare, declare_session,
)
from tenure._redis.connections.diagnostics.compiled cimport monitor, slowlog
from tenure._redis.connections.state.compiled cimport (
    SESSION_OPERATION, Client, ClientSide, as_address_table, put_bulk_text, put_error_reply,
)
from tenure._store.compiled cimport bytes_in_use
from tenure._store.tree.compiled cimport Key

cdef extern from "<fcntl.h>" nogil:
    const int O_RDONLY
    const int O_CLOEXEC
    int open_path "open"(const char* path, int flags) noexcept

cdef extern from "<unistd.h>" nogil:
    const int _SC_PAGESIZE
    long sysconf(int name) noexcept
    ssize_t read(int fd, void* into, size_t size) noexcept

ctypedef bint (*Operation)(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil

cdef struct OperatorCommand:
    const char* name
    const char* fixed_reply     # the encoded reply; null if `run` produces the reply
    Operation run

cdef Vec[OperatorCommand] rows
memset(&rows, 0, sizeof(rows))


cdef bint run_operator_command(
        ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    """Runs a command that was declared as SESSION_OPERATION. False if out of memory."""
    cdef const OperatorCommand* row
    cdef size_t i
    for i in range(rows.size):
        row = &rows.data[i]
        if strcmp(row.name, command.name) == 0:
            if row.fixed_reply != NULL:
                return emit_raw(&c.output, row.fixed_reply, strlen(row.fixed_reply))
            return row.run(s, c, arguments, count)
    return put_error_reply(&c.output, b"ERR this command is not supported")


# ------------------------------------------------------------------------------------------------------------ durability

cdef inline int64_t followers_in_quorum(const ClientSide* s) noexcept nogil:
    return as_address_table(s.addresses).count // 2 if s.addresses != NULL else 0


cdef bint run_wait(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    """Acknowledged writes are already on a majority of the disks, so reply with that count without waiting."""
    cdef int64_t wanted, timeout_ms
    if not resp_parse_integer(arguments[1].bytes, arguments[1].size, &wanted) or not resp_parse_integer(
            arguments[2].bytes, arguments[2].size, &timeout_ms):
        return put_error_reply(&c.output, b"ERR value is not an integer or out of range")
    if timeout_ms < 0:
        return put_error_reply(&c.output, b"ERR timeout is negative")
    return emit_integer(&c.output, followers_in_quorum(s))


cdef bint run_waitaof(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    """WAITAOF: like WAIT, but the reply starts with the count for the leader's own disk."""
    cdef int64_t own, others, timeout_ms
    if not resp_parse_integer(arguments[1].bytes, arguments[1].size, &own):
        return put_error_reply(&c.output, b"ERR value is not an integer or out of range")
    if not 0 <= own <= 1:
        return put_error_reply(&c.output, b"ERR value is out of range, value must between 0 and 1")
    if not resp_parse_integer(arguments[2].bytes, arguments[2].size, &others) or others < 0:
        return put_error_reply(&c.output, b"ERR value is out of range, must be positive")
    if not resp_parse_integer(arguments[3].bytes, arguments[3].size, &timeout_ms):
        return put_error_reply(&c.output, b"ERR timeout is not an integer or out of range")
    if timeout_ms < 0:
        return put_error_reply(&c.output, b"ERR timeout is negative")
    return emit_array(&c.output, 2) and emit_integer(&c.output, 1) and emit_integer(&c.output, followers_in_quorum(s))


cdef bint run_lastsave(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    """LASTSAVE: reply with the current time, because every acknowledged write is already on disk."""
    return emit_integer(&c.output, clock_wall_ms() // 1000)


cdef bint memory_doctor(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    return put_bulk_text(&c.output, b"No known memory problems: see INFO memory and the metrics.")


cdef bint memory_malloc_stats(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    return put_bulk_text(&c.output, b"No allocator statistics are available: see INFO memory.")


cdef int64_t resident_bytes() noexcept nogil:
    """Read the resident memory of this process from /proc. Returns 0 if that fails."""
    cdef char text[128]
    cdef int fd = open_path(b"/proc/self/statm", O_RDONLY | O_CLOEXEC)
    cdef ssize_t size, i = 0
    cdef int64_t pages = 0
    if fd < 0:
        return 0
    size = read(fd, text, sizeof(text))
    close(fd)
    while i < size and text[i] != c" ":
        i += 1
    i += 1
    while i < size and c"0" <= text[i] <= c"9":
        pages = pages * 10 + (text[i] - c"0")
        i += 1
    return pages * sysconf(_SC_PAGESIZE)


cdef bint memory_stats(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    cdef Vec[char]* out = &c.output
    return (
        emit_map(out, 2, c.protocol)
        and put_bulk_text(out, b"total.allocated") and emit_integer(out, resident_bytes())
        and put_bulk_text(out, b"dataset.bytes") and emit_integer(out, <int64_t>bytes_in_use(s.front.store)))


# ----------------------------------------------------------------------------------------------------------- the table

cdef int add_command(const char* name, int arity, const char* answer, Operation run, CommandGroup group, const char* since,
                     const char* summary, uint32_t flags=0) except -1:
    cdef OperatorCommand row
    row.name = name
    row.fixed_reply = answer
    row.run = run
    if not rows.push(row):
        raise MemoryError("cannot allocate memory for the command table")
    return declare_session(
        name, SESSION_OPERATION, arity, flags | FLAG_ADMIN | FLAG_NO_SCRIPT | FLAG_DANGEROUS, group, since, summary)


cdef int add_unrestricted(const char* name, int arity, Operation run, CommandGroup group, const char* since,
                          const char* summary) except -1:
    """Add a command that is not restricted to operators."""
    cdef OperatorCommand row
    row.name = name
    row.fixed_reply = NULL
    row.run = run
    if not rows.push(row):
        raise MemoryError("cannot allocate memory for the command table")
    return declare_session(name, SESSION_OPERATION, arity, FLAG_NO_SCRIPT, group, since, summary)


cdef int declare_unsupported(
        const char* name, const char* why, CommandGroup group, const char* since, const char* summary) except -1:
    return add_command(name, -1, why, NULL, group, since, summary)


cdef int declare_all_unsupported(
        tuple names, const char* why, CommandGroup group, const char* since, const char* summary) except -1:
    """Refuse each of these commands. The table points into the names, so they must be literals, which are never freed."""
    cdef bytes name
    for name in names:
        declare_unsupported(name, why, group, since, summary)
    return 0


cdef const char* NO_CLUSTER_ERROR = b"-ERR This instance has cluster support disabled\r\n"
cdef const char* NO_ACL_FILE_ERROR = b"-ERR users are stored in the replicated state: there is no file to load or save\r\n"
cdef const char* NO_ACL_LOG_ERROR = b"-ERR tenure keeps no log of refused commands\r\n"
cdef const char* REPLICATION_ERROR = (
    b"-ERR replication is automatic: see `tenure status`, `tenure members` and `tenure transfer-leader`\r\n")
cdef const char* NO_MODULES_ERROR = b"-ERR modules cannot be loaded: use functions, or a state machine of your own\r\n"
cdef const char* SEE_METRICS_ERROR = b"-ERR not supported: see SLOWLOG, `tenure status`, and the admin endpoint's metrics\r\n"
cdef const char* EMPTY_ARRAY_REPLY = b"*0\r\n"
cdef const char* OK_REPLY = b"+OK\r\n"

add_unrestricted(b"wait", 3, run_wait, GROUP_CONNECTION, b"3.0.0",
                 b"Counts the members that have stored the acknowledged writes.")
add_unrestricted(b"waitaof", 4, run_waitaof, GROUP_CONNECTION, b"7.2.0",
                 b"Counts the disks that have the acknowledged writes.")
add_command(b"lastsave", 1, NULL, run_lastsave, GROUP_SERVER, b"1.0.0",
            b"Returns the current time: acknowledged writes are always on disk.")
add_command(
    b"save", 1, OK_REPLY, NULL, GROUP_SERVER, b"1.0.0", b"Does nothing: acknowledged writes are on disk already.",
    FLAG_NO_MULTI)
add_command(b"bgsave", -1, b"+Background saving started\r\n", NULL, GROUP_SERVER, b"1.0.0", b"The same as SAVE.")
add_command(b"bgrewriteaof", 1, b"+Background append only file rewriting started\r\n", NULL, GROUP_SERVER, b"1.0.0",
            b"Does nothing: the log is compacted automatically.")
declare(b"acl", NULL, -2, FLAG_ADMIN | FLAG_DANGEROUS, 0, 0, 0, GROUP_SERVER, b"6.0.0", b"Manages users and their "
                                                                                        b"permissions.")
add_unrestricted(b"acl|whoami", 2, acl_whoami, GROUP_SERVER, b"6.0.0", b"Returns the user of this connection.")
add_unrestricted(b"acl|cat", -2, acl_cat, GROUP_SERVER, b"6.0.0", b"Lists the categories of commands, or the commands of one.")
add_unrestricted(b"acl|genpass", -2, acl_genpass, GROUP_SERVER, b"6.0.0", b"Generates a random password.")
add_command(b"acl|users", 2, NULL, acl_users, GROUP_SERVER, b"6.0.0", b"Lists the names of the users.")
add_command(b"acl|list", 2, NULL, acl_list, GROUP_SERVER, b"6.0.0", b"Lists the users and their permissions.")
add_command(b"acl|getuser", 3, NULL, acl_getuser, GROUP_SERVER, b"6.0.0", b"Returns the permissions of a user.")
add_command(b"acl|setuser", -3, NULL, acl_setuser, GROUP_SERVER, b"6.0.0", b"Creates a user, or changes its permissions.")
add_command(b"acl|deluser", -3, NULL, acl_deluser, GROUP_SERVER, b"6.0.0", b"Removes users and closes their connections.")
add_command(b"acl|dryrun", -4, NULL, acl_dryrun, GROUP_SERVER, b"7.0.0", b"Checks whether a user may run a command.")
declare_all_unsupported(
    (b"acl|load", b"acl|save"), NO_ACL_FILE_ERROR, GROUP_SERVER, b"6.0.0", b"Is refused: the group keeps its users.")
declare_unsupported(b"acl|log", NO_ACL_LOG_ERROR, GROUP_SERVER, b"6.0.0", b"Is refused: refusals are not kept.")
declare(b"memory", NULL, -2, 0, 0, 0, 0, GROUP_SERVER, b"4.0.0", b"Reports memory usage.")
add_unrestricted(b"memory|doctor", 2, memory_doctor, GROUP_SERVER, b"4.0.0", b"Refers to INFO and the metrics.")
add_unrestricted(b"memory|malloc-stats", 2, memory_malloc_stats, GROUP_SERVER, b"4.0.0", b"Refers to INFO.")
add_unrestricted(b"memory|stats", 2, memory_stats, GROUP_SERVER, b"4.0.0", b"Shows the memory of this process and of its keys.")
add_command(b"memory|purge", 2, OK_REPLY, NULL, GROUP_SERVER, b"4.0.0", b"Does nothing: memory is freed automatically.")
declare(b"module", NULL, -2, FLAG_ADMIN, 0, 0, 0, GROUP_SERVER, b"4.0.0", b"Modules are not supported.")
add_command(b"module|list", 2, EMPTY_ARRAY_REPLY, NULL, GROUP_SERVER, b"4.0.0", b"Modules are not supported.")
declare_all_unsupported((b"module|load", b"module|loadex", b"module|unload"), NO_MODULES_ERROR, GROUP_SERVER, b"4.0.0",
                        b"Is refused: use functions, or your own state machine.")
declare_all_unsupported((b"asking", b"cluster", b"readonly", b"readwrite"), NO_CLUSTER_ERROR, GROUP_CLUSTER, b"3.0.0",
                        b"Needs a store with several groups; others refuse it, as a Redis without cluster support does.")
declare_all_unsupported((b"failover", b"psync", b"replconf", b"replicaof", b"slaveof", b"sync"), REPLICATION_ERROR,
                        GROUP_SERVER, b"1.0.0", b"Is refused: the members replicate by themselves.")
add_command(b"slowlog", -2, NULL, slowlog, GROUP_SERVER, b"2.2.12", b"Lists the last commands that took more than 10 ms.")
add_command(
    b"monitor", 1, NULL, monitor, GROUP_SERVER, b"1.0.0", b"Shows the commands of this member's clients as they arrive.")
declare(b"latency", NULL, -2, FLAG_ADMIN, 0, 0, 0, GROUP_SERVER, b"2.8.13", b"Reports nothing: see SLOWLOG and the "
                                                                            b"metrics.")
add_command(b"latency|latest", 2, EMPTY_ARRAY_REPLY, NULL, GROUP_SERVER, b"2.8.13", b"Returns nothing: see SLOWLOG.")
add_command(b"latency|history", 3, EMPTY_ARRAY_REPLY, NULL, GROUP_SERVER, b"2.8.13", b"Returns nothing.")
add_command(b"latency|histogram", -2, EMPTY_ARRAY_REPLY, NULL, GROUP_SERVER, b"7.0.0", b"Returns nothing: see the metrics.")
add_command(b"latency|reset", -2, b":0\r\n", NULL, GROUP_SERVER, b"2.8.13", b"Does nothing.")
declare_all_unsupported((b"latency|doctor", b"latency|graph"), SEE_METRICS_ERROR, GROUP_SERVER, b"2.8.13",
                        b"Is refused: SLOWLOG, `tenure status` and the metrics tell more.")
declare_unsupported(b"debug", b"-ERR DEBUG command not allowed: tenure does not implement it\r\n", GROUP_SERVER, b"1.0.0",
                    b"Is refused, as in a Redis server with the default settings.")
add_command(b"lolwut", -1, b"$7\r\ntenure\n\r\n", NULL, GROUP_SERVER, b"5.0.0", b"Returns the version.")
declare_unsupported(
    b"shutdown", b"-ERR SHUTDOWN is not supported: stop the member with a signal, or close its engine\r\n", GROUP_SERVER,
    b"1.0.0", b"Is refused: a member is stopped where it was started.")
declare_unsupported(
    b"migrate", b"-ERR MIGRATE is not supported: copy keys with DUMP and RESTORE\r\n", GROUP_GENERIC,
    b"2.6.0", b"Is refused: copy keys with DUMP and RESTORE.")
