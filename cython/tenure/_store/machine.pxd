"""The store as the state machine of a group: what a host calls, and the languages that its requests are written in.

A request's first byte names its language. `_redis` and `_store.transaction` bring theirs; a build that lacks one refuses its
requests, and still applies what other builds made of them.
"""

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t, uint8_t

from tenure._core.vec cimport Vec
from tenure._store.first_release cimport EarlierMachine
from tenure._store.state.store cimport Store
from tenure._store.tree.node cimport Root
from tenure._store.views.journal cimport Journal

cdef enum LanguageName:
    # The first byte of a request.
    LANGUAGE_REDIS = 1
    LANGUAGE_TRANSACTION = 2
    LANGUAGE_DEDUPLICATED = 3
    LANGUAGE_LOCK = 4
    LANGUAGES = 5

cdef struct Language:
    # As in `_core/evaluation.pxd`, with the whole request.
    int (*evaluate)(
        Store* store, uint64_t ticket, const char* request, uint32_t size, int64_t now_ms, Vec[char]* answer) noexcept nogil
    int (*resume)(Store* store, Vec[char]* answer, bint give_up) noexcept nogil       # null: nothing pauses
    bint (*while_paused)(Store* store, const char* request, uint32_t size, Vec[char]* answer) noexcept nogil      # null: never


# Registers a request language, at import.
cdef int add_language(LanguageName name, const Language* language) except -1
# For a language whose requests have others inside: as the functions of `Language`.
cdef int evaluate_in(
    Store* store, uint64_t ticket, const char* request, uint32_t size, int64_t now_ms, Vec[char]* answer) noexcept nogil
cdef int resume_in(Store* store, Vec[char]* answer, bint give_up) noexcept nogil
cdef bint while_paused_in(Store* store, const char* request, uint32_t size, Vec[char]* answer) noexcept nogil

cdef Journal* journal_of(const Store* s) noexcept nogil        # null: no machine has this store


cdef class KeyValueMachine(EarlierMachine):
    cdef readonly object view   # a `LocalView`, untyped so that this file's users do not depend on `reading.pxd`
    cdef Store* store           # held by the view: reads go on after a host has taken the machine over
    cdef Journal* journal       # recently applied entries; also held by the view
    # Takes over one holder of `store`, in place of what it had. `journal_memory`: as `journal_new` takes it.
    cdef int open(self, Store* store, void* journal_memory=*) except -1
    cdef const Root* pin(self, int32_t* slot, uint32_t database) except NULL
