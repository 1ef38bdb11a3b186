"""Runs scripts in a coroutine that can be suspended at any time.

A hook checks the clock periodically. After a millisecond, a script that runs as a pausable atomic write is suspended until
its caller resumes it. A script that runs as a read is instead abandoned, and run again as an atomic write. The same happens
if such a script tries to write. Whenever a script is abandoned, including when the store is full, its coroutine is discarded
and the store rolls back.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.compiled cimport clock_monotonic_ns
from tenure._redis.compiled cimport parse_integer, reply_error, reply_ok
from tenure._redis.users.compiled cimport find_user_line, read_user_lines, user_read
from tenure._store.state.compiled cimport store_is_full

cdef enum:
    SLICE_NS = 1_000_000

cdef int64_t limit_ns = 4_000_000_000   # clients wait for 5 s, so they still get the error
cdef int64_t busy_ns = 1_000_000_000
cdef const char* BUSY_SCRIPT
BUSY_SCRIPT = b"BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
cdef const char* BUSY_FUNCTION
BUSY_FUNCTION = b"BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."


def limit_scripts(int64_t milliseconds, int64_t busy_milliseconds) -> None:
    """Set how long scripts may run, including running ones, and when other clients start to get BUSY."""
    global limit_ns, busy_ns
    limit_ns = milliseconds * 1_000_000
    busy_ns = busy_milliseconds * 1_000_000


cdef int64_t busy_threshold_ms() noexcept nogil:
    return busy_ns // 1_000_000


# ---------------------------------------------------------------------------------------------------------- inside Lua

cdef void on_count_hook(State* L, DebugInfo* debug) noexcept nogil:
    """The Lua count hook: pauses or aborts a script whose time slice is over."""
    cdef Interpreter* i = interpreter_of(L)
    cdef int64_t now_ns
    if i.outcome != OUTCOME_RUNNING:
        yield_script(L, i, i.outcome)
        return
    if i.hook_is_immediate:
        scale_hook_interval(i, i.hook_scale_bytes)
    now_ns = clock_monotonic_ns()
    if i.loading:
        if has_run_too_long(i, now_ns):
            raise_error(L, b"ERR FUNCTION LOAD timeout")
        return
    if now_ns < i.slice_end_ns or i.call == NULL:
        return
    if i.call.store == NULL:
        yield_script(L, i, OUTCOME_UNDECIDED)
    elif now_ns - i.started_ns > limit_ns:
        yield_script(L, i, OUTCOME_TIME_LIMIT)
    elif i.call.pausable and lua.isyieldable(L):
        i.pausing = True
        lua.yield_(L, 0)
    elif has_run_too_long(i, now_ns):
        yield_script(L, i, OUTCOME_TIME_LIMIT)


# ---------------------------------------------------------------------------------------------------------- outside Lua

cdef void reply_aborted(Call* c, Interpreter* i, ScriptOutcome outcome) noexcept nogil:
    if outcome == OUTCOME_UNDECIDED:
        c.undecided = True
    elif outcome == OUTCOME_FULL:
        c.store_full = True
    else:
        c.aborted = True
        reply_error(c, (
            b"ERR Script ran for too long and was ended. Nothing of it stays." if outcome == OUTCOME_TIME_LIMIT
            else b"ERR Script killed by user with SCRIPT KILL. Nothing of it stays."))


cdef void run_slice(Call* c, Interpreter* i) noexcept nogil:
    """Run until the script ends or pauses."""
    cdef size_t before = c.reply.size
    cdef int status
    i.pausing = False
    record_stack_base(i)
    status = lua.resume(i.thread, 0)
    if status == LUA_YIELDED and i.outcome == OUTCOME_RUNNING:
        c.resume = resume_script
        c.paused_state = i
        return
    if i.outcome != OUTCOME_RUNNING or status != LUA_DONE:
        c.reply.size = before
        if i.outcome != OUTCOME_RUNNING:
            reply_aborted(c, i, i.outcome)
        else:                   # an error outside the script's own error handler
            reply_error(c, b"ERR Error running script: not enough memory")
    if status == LUA_DONE:
        lua.settop(i.thread, 0)
    else:
        replace_coroutine(i)
    release_interpreter(i)


cdef const char* busy_error_text(const Interpreter* i) noexcept nogil:
    return BUSY_FUNCTION if i.scripts.data[i.script_index].is_library else BUSY_SCRIPT


cdef const char* busy_error(const Call* paused) noexcept nogil:
    cdef const Interpreter* i = <const Interpreter*>paused.paused_state
    return busy_error_text(i) if clock_monotonic_ns() - i.started_ns > busy_ns else NULL


cdef void kill_script(Call* c, bint of_library) noexcept nogil:
    cdef Interpreter* i = <Interpreter*>c.paused_call.paused_state if c.paused_call != NULL else NULL
    if i == NULL:
        reply_error(c, b"NOTBUSY No scripts in execution right now.")
    elif i.scripts.data[i.script_index].is_library != of_library:
        reply_error(c, busy_error_text(i))
    else:
        i.killed = True
        reply_ok(c)


cdef void resume_script(Call* c, bint give_up) noexcept nogil:
    cdef Interpreter* i = <Interpreter*>c.paused_state
    c.resume = NULL
    c.paused_state = NULL
    i.call = c
    if give_up or i.killed:
        reply_aborted(c, i, OUTCOME_GIVEN_UP)
        replace_coroutine(i)
        release_interpreter(i)
    else:
        i.slice_end_ns = clock_monotonic_ns() + SLICE_NS
        i.cpu_start_ns = 0
        run_slice(c, i)


cdef Interpreter* acquire_call_interpreter(Call* c) noexcept nogil:
    cdef uint64_t version
    cdef Interpreter* i
    if lua_missing_error() != NULL:
        reply_error(c, lua_missing_error())
        return NULL
    i = acquire_interpreter(on_count_hook)
    if i == NULL:
        reply_error(c, b"ERR no memory for a script")
        return NULL
    i.outcome = OUTCOME_RUNNING
    i.killed = False
    i.call = NULL
    i.restricted = c.acl_user.size != 0
    if i.restricted and not user_read(&i.user, find_user_line(read_user_lines(c.base, c.root, &version), c.acl_user)):
        release_interpreter(i)
        reply_error(c, b"ERR no memory for a script")
        return NULL
    i.started_ns = clock_monotonic_ns()
    i.slice_end_ns = i.started_ns + SLICE_NS
    i.cpu_start_ns = 0
    return i


cdef bint is_store_full(const Call* c) noexcept nogil:
    return c.store != NULL and store_is_full(c.store)


cdef const char* script_flags_error(const Call* c, uint32_t flags, bint read_only) noexcept nogil:
    """The error for a script whose declared flags forbid running it now, or null."""
    if flags & SCRIPT_NO_CLUSTER and c.slot_share.group_count:
        return b"ERR Can not run script on cluster, 'no-cluster' flag is set."
    if not flags & SCRIPT_FLAGS_DECLARED or flags & SCRIPT_NO_WRITES:
        return NULL
    if read_only:
        return b"ERR Can not execute a script with write flag using *_ro command."
    if is_store_full(c) and not flags & SCRIPT_ALLOW_OOM:
        return b"OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'"
    return NULL


cdef void run_script(
        Call* c, Interpreter* i, uint32_t script, Key function, Key name, uint32_t flags, uint32_t keys_count,
        bint read_only) noexcept nogil:
    cdef const char* wrong = script_flags_error(c, flags, read_only)
    if wrong == NULL and not i.name.assign(name.bytes, name.size):
        wrong = b"ERR no memory for a script"
    if wrong != NULL:
        reply_error(c, wrong)
        release_interpreter(i)
        return
    if c.store == NULL and i.scripts.data[script].has_written and not (read_only or flags & SCRIPT_NO_WRITES):
        c.undecided = True
        release_interpreter(i)
        return
    i.script_index = script
    i.function_reference = i.scripts.data[script].reference
    i.function_name = function
    i.first_key = 3
    i.keys_count = keys_count
    i.read_only = read_only or flags & SCRIPT_NO_WRITES
    i.allow_oom = flags & SCRIPT_ALLOW_OOM
    i.was_full = is_store_full(c)
    i.has_written = i.failed = False
    i.inner_call = c[0]
    i.inner_call.protocol = 2
    i.inner_call.reply = &i.reply
    i.inner_call.pausable = False
    i.inner_call.waiter_id = 0     # commands in a script never block
    i.call = c
    lua.rawgeti(i.thread, LUA_REGISTRY, i.run_reference)
    run_slice(c, i)


cdef inline bint is_blank(char letter) noexcept nogil:
    return letter == c" " or letter == c"\t" or letter == c"\r"


cdef Key next_shebang_word(const char** at, const char* end) noexcept nogil:
    cdef Key word
    word.bytes = at[0]
    while at[0] < end and not is_blank(at[0][0]):
        at[0] += 1
    word.size = <uint32_t>(at[0] - word.bytes)
    while at[0] < end and is_blank(at[0][0]):
        at[0] += 1
    return word


cdef bint parse_key_count(Call* c, const char* no_number, uint32_t* count) noexcept nogil:
    cdef int64_t value
    if not parse_integer(c.arguments[2], &value):
        reply_error(c, no_number)
    elif value > <int64_t>c.count - 3:
        reply_error(c, b"ERR Number of keys can't be greater than number of args")
    elif value < 0:
        reply_error(c, b"ERR Number of keys can't be negative")
    else:
        count[0] = <uint32_t>value
        return True
    return False
