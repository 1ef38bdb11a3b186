# A member's clients by id; see `client_directory.hpp`.

from libc.stdint cimport uint32_t, uint64_t


cdef extern from "tenure/_redis/connections/state/client_directory.hpp" namespace "tenure" nogil:
    ctypedef void (*MessageCallback)(void* context, uint64_t id, const char* bytes, size_t size) noexcept
    Directory* directory_new(size_t sides) noexcept
    void directory_free(Directory* d) noexcept
    bint directory_add(Directory* d, uint64_t id, uint32_t side, uint32_t slot) noexcept
    void directory_remove(Directory* d, uint64_t id) noexcept
    bint directory_find(Directory* d, uint64_t id, uint32_t* side, uint32_t* slot) noexcept
    bint directory_post(Directory* d, uint32_t side, uint64_t id, const char* bytes, size_t size) noexcept
    bint directory_has_mail(const Directory* d, uint32_t side) noexcept
    void directory_take_mail(Directory* d, uint32_t side, MessageCallback call, void* context) noexcept
