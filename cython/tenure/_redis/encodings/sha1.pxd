# SHA-1 (FIPS 180-4), by which clients name scripts. It is not used for security.

cdef void sha1_hex(const char* bytes, size_t size, char* into) noexcept nogil       # writes 40 lower-case hex digits
