# Runs a script, as a read or an atomic write, in time slices and within limits.

from libc.stdint cimport int64_t, uint32_t

from tenure._redis.compiled cimport Call
from tenure._store.tree.compiled cimport Key

# Takes an interpreter for a call. If there is none, replies with an error and returns null. Release the interpreter with
# `release_interpreter`, or pass it to `run_script`, which releases it.
cdef Interpreter* acquire_call_interpreter(Call* c) noexcept nogil
# Runs `i.scripts[script]`, replies, and releases the interpreter when the script ends. The keys start at the call's argument
# 3. `function` is the function's name in lower case, or empty for EVAL. `name` appears in error messages.
cdef void run_script(
    Call* c, Interpreter* i, uint32_t script, Key function, Key name, uint32_t flags, uint32_t keys_count,
    bint read_only) noexcept nogil
# The BUSY error that other clients get once the paused script has run for too long; null before that.
cdef const char* busy_error(const Call* paused) noexcept nogil
# SCRIPT KILL, FUNCTION KILL: aborts the paused script.
cdef void kill_script(Call* c, bint of_library) noexcept nogil
# How long a script may run before other clients get BUSY.
cdef int64_t busy_threshold_ms() noexcept nogil
# Parses the number of keys. If it is invalid, replies with an error and returns False.
cdef bint parse_key_count(Call* c, const char* no_number, uint32_t* count) noexcept nogil
# Takes the next word of a shebang line, and moves `at` past the white space after it.
cdef Key next_shebang_word(const char** at, const char* end) noexcept nogil
