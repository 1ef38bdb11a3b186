"""An interpreter: one state of Lua with what surrounds it, and the script that it carries out.

It belongs to one thread, or to a call that is paused, and to one script at a time. Scripts are compiled once and kept by
their text and by its SHA1; `lua_sandbox.pyx` makes interpreters and keeps spare ones, `script_runs.pyx` runs scripts in
them.

    call        the command that a client sent: EVAL, FCALL
    inner       the command that the script asks for now: `redis.call`
"""

from libc.stdint cimport int32_t, int64_t, uint16_t, uint32_t, uint64_t, uintptr_t

from tenure._core.vec cimport Vec
from tenure._redis.call cimport Call, Command
from tenure._redis.scripting.lua cimport Allocate, Hook, State, lua
from tenure._redis.users.users cimport User
from tenure._store.tree.node cimport Key

cdef enum:
    SHA_BYTES = 40              # as text
    KEPT_SCRIPTS = 500
    SLOTS = 2048                # of the hash tables that find scripts
    KEPT_NAMES = 64             # of commands
    MAX_STACK = 256 << 10      # the part of the thread's stack that nested calls between C and Lua may use
    MAX_HELD_NS = 125000000    # the limit for a script that cannot pause: in MULTI, or inside a library function

cdef enum ScriptFlags:
    SCRIPT_NO_WRITES = 1 << 0
    SCRIPT_ALLOW_OOM = 1 << 1
    SCRIPT_ALLOW_STALE = 1 << 2
    SCRIPT_NO_CLUSTER = 1 << 3
    SCRIPT_CROSS_SLOT = 1 << 4
    SCRIPT_DECLARED = 1 << 5    # it declared its flags; Redis is stricter with such scripts

cdef struct Script:
    char sha[SHA_BYTES]
    bint is_library             # of functions; else a script for EVAL
    uint32_t flags
    int32_t reference           # of its function, or of its functions' table, in the state
    bint writes                 # it has written before, so it is not tried as a read
    uint64_t known              # digest of the group's own database when the script was last found there
    char* text
    uint32_t text_size

cdef enum Outcome:
    OUTCOME_OPEN = 0
    OUTCOME_UNDECIDED = 1       # of a read: it must run again as an atomic write
    OUTCOME_FULL = 2            # the store has no room for what it asked for
    OUTCOME_LATE = 3            # it ran for longer than it may
    OUTCOME_GIVEN_UP = 4        # its caller has given up

cdef struct Name:
    const char* text            # an interned string that the state keeps alive, identified by its address
    const Command* command

cdef struct Interpreter:
    State* main
    State* thread               # the coroutine that scripts run in
    int32_t thread_reference
    int32_t run_reference       # values of the state; see lua_sandbox.pyx
    int32_t names_reference     # what scripts see as globals, behind their guard
    int32_t globals_reference   # ... the guard
    int32_t library_reference   # the same for libraries, which see little while they are loaded
    int32_t loading_reference   # ... the function that switches that restriction
    int32_t kept_names_reference
    Allocate allocate           # the state's own allocator, which is asked within limits
    void* allocate_data
    uint64_t used_bytes
    Hook hook
    uint64_t paced_bytes        # the hook runs often enough for blocks of this size (lua_limits.pxd)
    bint hurried                # ... but now at the next instruction
    Interpreter* next           # spare ones
    Vec[Script] scripts
    uint16_t by_text[SLOTS]     # 0, or its index in `scripts` plus one
    uint16_t by_sha[SLOTS]
    Name names[KEPT_NAMES]
    # Settings of cjson, which last as long as a script
    bint json_changed
    int32_t json_depth
    int32_t json_decode_depth
    int32_t json_precision
    int32_t json_sparse_ratio
    int32_t json_sparse_safe
    bint json_sparse_convert
    int32_t json_invalid        # 0: refused; 1: as they are; 2: null
    bint json_decode_invalid

    # ---- the script at hand
    Call* call
    Call inner
    Vec[Key] arguments          # of `inner`
    Vec[char] numbers           # ... those that were numbers
    Vec[char] reply
    Vec[char] text              # scratch
    int32_t function            # reference of what is called, or of the table in which it has `function_name`
    Key function_name           # in lower case, until it has begun; none for EVAL
    Vec[char] name              # for errors
    uint32_t keys_at            # in the call's arguments
    uint32_t keys_count
    uint32_t script             # its place in `scripts`
    bint has_keys               # KEYS and ARGV are global
    bint read_only
    bint restricted             # ... to what `user` may do
    User user
    bint allow_full
    bint was_full               # when it began
    bint wrote
    bint failed                 # `text` is the error
    Outcome outcome
    bint pausing                # the coroutine was suspended because the host needs its thread
    bint stopping               # ... or errors are raised until it can be suspended
    bint killed                 # it was killed while paused
    int64_t began_ns
    int64_t slice_end_ns
    int64_t held_from_ns        # in the thread's CPU time: see `is_held`; 0: not yet
    uintptr_t stack_at          # of the thread, where Lua was entered; see `descend`
    uint32_t steps              # work done by long-running functions since the last clock check
    # ---- the library that is loaded
    bint loading
    Vec[char]* functions        # what it registers


cdef inline void note_stack(Interpreter* i) noexcept nogil:
    cdef char here
    i.stack_at = <uintptr_t>&here


cdef inline Interpreter* interpreter_of(State* L) noexcept nogil:
    cdef void* data
    lua.getallocf(L, &data)
    return <Interpreter*>data
