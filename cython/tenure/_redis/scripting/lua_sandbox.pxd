"""Creates sandboxed Lua interpreters, keeps them for reuse, and frees those that have grown too large."""

from libc.stdint cimport uint32_t

from tenure._redis.scripting.lua cimport Hook
from tenure._redis.scripting.lua_interpreter cimport Interpreter
from tenure._store.node cimport Key

# An unused interpreter, from this thread's spares or new; null without memory.
cdef Interpreter* take_interpreter(Hook hook) noexcept nogil
cdef void give_interpreter(Interpreter* i) noexcept nogil
# A coroutine that was left in the middle is not used again. False without memory.
cdef bint renew_thread(Interpreter* i) noexcept nogil

# Where a script stands in `scripts`, by its SHA1 in lower case or by its text; -1: not there.
cdef int find_script(Interpreter* i, Key sha, bint is_library) noexcept nogil
cdef int find_text(Interpreter* i, Key text) noexcept nogil
# Compiles `text` without what stands before `body`; -1: it cannot, and `i.text` says why. A library is run, too: its functions
# are put into `i.functions`, if that is not null.
cdef int add_script(Interpreter* i, Key sha, Key text, uint32_t body, uint32_t flags, bint is_library) noexcept nogil
