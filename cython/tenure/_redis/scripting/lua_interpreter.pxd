# The Interpreter struct: one Lua state, its compiled scripts, and the script that it is running.
#
# An interpreter belongs to one thread or to one paused call, and runs one script at a time. Scripts are compiled once, and
# cached by their text and by their SHA1. `lua_sandbox.pyx` creates interpreters and keeps spare ones. `script_runs.pyx` runs
# scripts in them.
#
#     call        the command that a client sent: EVAL, FCALL
#     inner       the command that the script is running through `redis.call`

from libc.stdint cimport int32_t, int64_t, uint16_t, uint32_t, uint64_t, uintptr_t

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport Call
from tenure._redis.users.compiled cimport User
from tenure._store.tree.compiled cimport Key

cdef enum:
    SHA_BYTES = 40                      # a SHA1 in hexadecimal
    MAX_CACHED_SCRIPTS = 500
    SCRIPT_TABLE_SLOTS = 2048           # size of the hash tables `by_text` and `by_sha`
    MAX_C_STACK_BYTES = 256 << 10       # the part of the thread's stack that nested calls between C and Lua may use
    MAX_UNPAUSABLE_NS = 125_000_000     # the limit for a script that cannot pause, as inside a library function

cdef enum ScriptFlags:
    SCRIPT_NO_WRITES = 1 << 0
    SCRIPT_ALLOW_OOM = 1 << 1
    SCRIPT_ALLOW_STALE = 1 << 2
    SCRIPT_NO_CLUSTER = 1 << 3
    SCRIPT_CROSS_SLOT = 1 << 4
    SCRIPT_FLAGS_DECLARED = 1 << 5  # the script declared its flags; Redis is stricter with such scripts

cdef struct Script:
    char sha[SHA_BYTES]
    bint is_library             # a library of functions, not a script for EVAL
    uint32_t flags
    int32_t reference           # registry reference to the compiled script, or to a library's table of functions
    bint has_written            # the script has written before, so it is not tried as a read
    uint64_t verified_digest    # digest of the group's own database when the script was last found there
    char* text
    uint32_t text_size

cdef enum ScriptOutcome:
    OUTCOME_RUNNING = 0
    OUTCOME_UNDECIDED = 1       # the script ran as a read, and must run again as an atomic write
    OUTCOME_FULL = 2            # the store has no space for the script's writes
    OUTCOME_TIME_LIMIT = 3      # the script exceeded its time limit
    OUTCOME_GIVEN_UP = 4        # the script was killed, or its caller gave up

cdef enum FieldKind:
    # The types of a table's keys, in the order in which they are encoded.
    FIELD_NUMBER, FIELD_STRING, FIELD_OTHER

cdef struct Field:
    # One encoded field of a table (lua_fields.pyx).
    uint64_t head               # orders the keys of one kind; if two heads are equal, the bytes decide
    const char* key             # null unless the key is a string
    uint32_t key_size
    uint32_t offset             # where the encoded key and value are in `Interpreter.text`
    uint32_t size
    FieldKind kind

cdef struct Interpreter:
    State* main
    State* thread                         # the coroutine that scripts run in
    int32_t thread_reference
    int32_t run_reference                 # this and the references below are in the Lua registry; see lua_sandbox.pyx
    int32_t globals_table_reference       # the table that holds the globals of scripts
    int32_t globals_proxy_reference       # the read-only proxy through which scripts see that table
    int32_t library_globals_reference     # the globals of libraries, which are restricted during FUNCTION LOAD
    int32_t set_loading_reference         # the function that turns that restriction on and off
    Allocate allocate                     # Lua's original allocator, which the sandbox calls within its memory limit
    void* allocator_context
    uint64_t used_bytes
    Hook hook
    uint64_t hook_scale_bytes             # the hook runs often enough for blocks of this size (lua_limits.pyx)
    bint hook_is_immediate                # the hook is set to run at the next instruction
    Interpreter* next                     # the next in the list of spare interpreters
    Vec[Script] scripts
    uint16_t by_text[SCRIPT_TABLE_SLOTS]  # each slot is an index into `scripts` plus one, or 0 if empty
    uint16_t by_sha[SCRIPT_TABLE_SLOTS]
    # Settings of cjson, which last as long as a script
    bint json_changed
    int32_t json_encode_depth
    int32_t json_decode_depth
    int32_t json_precision
    int32_t json_sparse_ratio
    int32_t json_sparse_safe
    bint json_sparse_convert
    int32_t json_encode_invalid           # how NaN and infinity are encoded: 0 raises an error, 1 writes them, 2 writes null
    bint json_decode_invalid

    # ---- the running script
    Call* call
    Call inner_call
    Vec[Key] arguments          # the arguments of `inner_call`
    Vec[char] number_texts      # the text of the arguments that were Lua numbers
    Vec[char] reply
    Vec[char] text              # a scratch buffer
    Vec[Field] fields           # the fields of the tables that are being encoded, outermost first
    int32_t function_reference  # registry reference to the script, or to the library table that holds `function_name`
    Key function_name           # in lower case; valid only until the function starts; empty for EVAL
    Vec[char] name              # the script's name in error messages
    uint32_t first_key          # the index of the first key in the call's arguments
    uint32_t keys_count
    uint32_t script_index       # index into `scripts`
    bint has_keys               # KEYS and ARGV are global
    bint read_only
    bint restricted             # the script may do only what `user` is permitted to do
    User user
    bint allow_oom
    bint was_full               # the store was full when the script began
    bint has_written
    bint failed                 # the script failed, and `text` holds the error
    ScriptOutcome outcome
    bint pausing                # the coroutine was suspended because the host needs its thread
    bint stopping               # the script must end but cannot yield, so the hook raises errors until it can
    bint killed                 # SCRIPT KILL or FUNCTION KILL arrived while the script was paused
    int64_t started_ns
    int64_t slice_end_ns
    int64_t cpu_start_ns        # the thread's CPU time when `has_run_too_long` began to count, or 0
    uintptr_t stack_base        # the C stack address at which Lua was entered; see `check_callback_depth`
    uint32_t steps              # work done by long-running functions since the last clock check
    # ---- the library that is being loaded
    bint loading
    Vec[char]* functions        # receives the functions that the library registers; may be null


cdef inline void record_stack_base(Interpreter* i) noexcept nogil:
    cdef char here
    i.stack_base = <uintptr_t>&here


cdef inline Interpreter* interpreter_of(State* L) noexcept nogil:
    cdef void* data
    lua.getallocf(L, &data)
    return <Interpreter*>data
