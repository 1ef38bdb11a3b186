"""Floating-point increments with Redis's precision and formatting, defined in `floats.hpp`."""


cdef extern from "tenure/_redis/encodings/floats.hpp" namespace "tenure" nogil:
    enum: FLOAT_BYTES
    int add_floats(const char* a, size_t a_size, const char* b, size_t b_size, char* into) noexcept
    int encode_long_double(long double value, char* into) noexcept
