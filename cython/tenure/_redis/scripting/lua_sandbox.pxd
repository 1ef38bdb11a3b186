# Creates sandboxed Lua interpreters, keeps them for reuse, and frees those that have grown too large.

from libc.stdint cimport uint32_t

from tenure._store.tree.compiled cimport Key

cdef void release_interpreter(Interpreter* i) noexcept nogil
# Frees this thread's spare interpreters, so that leak checkers do not report them.
cdef void close_spare_interpreters() noexcept nogil

# A script's index in `scripts`, by its lower-case SHA1 or by its text; -1 if it is not there.
cdef int find_script(Interpreter* i, Key sha, bint is_library) noexcept nogil
cdef int find_script_by_text(Interpreter* i, Key text) noexcept nogil
# Compiles `text` from the offset `body` on, and returns the script's index. On failure, returns -1 with the error in
# `i.text`. A library is also run, and its functions are listed in `i.functions` if that is not null.
cdef int add_script(Interpreter* i, Key sha, Key text, uint32_t body, uint32_t flags, bint is_library) noexcept nogil
