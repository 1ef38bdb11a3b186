"""Writes and compares string literals, whose lengths the compiler computes. A literal must not contain a zero byte."""

from tenure._core.vec cimport Vec


cdef extern from "tenure/_core/literals.hpp" namespace "tenure" nogil:
    void put_literal(Vec[char]* out, const char* literal) noexcept
    bint append_literal(Vec[char]* out, const char* literal) noexcept
    size_t copy_literal(void* into, const char* literal) noexcept
    bint equals_literal(const char* data, size_t size, const char* literal) noexcept
    bint starts_with_literal(const char* data, size_t size, const char* literal) noexcept
    bint c_string_starts_with(const char* text, const char* literal) noexcept
