"""SHA-256 (FIPS 180-4) and HMAC (FIPS 198-1). Any thread; nothing is allocated."""

from libc.stdint cimport uint32_t, uint64_t, uint8_t

cdef enum:
    SHA256_BLOCK = 64
    SHA256_BYTES = 32
    SHA256_LETTERS = 64

cdef struct Sha256:
    uint32_t words[8]
    uint64_t size                       # the number of bytes added
    uint8_t rest[64]                    # the bytes that do not fill a block yet

cdef struct HmacKey:
    Sha256 inner                        # copied for each message
    Sha256 outer

cdef void sha256_begin(Sha256* hash) noexcept nogil
cdef void sha256_add(Sha256* hash, const char* bytes, size_t size) noexcept nogil
cdef void sha256_end(Sha256* hash, char* into) noexcept nogil       # writes SHA256_LETTERS lower-case digits; final
cdef void sha256_text(const char* bytes, size_t size, char* into) noexcept nogil        # begin, add and end in one call
cdef void hmac_begin(HmacKey* key, const char* secret) noexcept nogil       # of SHA256_BYTES
cdef void hmac_end(const HmacKey* key, Sha256* inner, char* into) noexcept nogil        # as sha256_end
