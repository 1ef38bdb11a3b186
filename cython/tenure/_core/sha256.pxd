# SHA-256 (FIPS 180-4) and HMAC (FIPS 198-1). Thread-safe; nothing is allocated.

from libc.stdint cimport uint8_t, uint32_t, uint64_t

cdef enum:
    SHA256_BLOCK_BYTES = 64
    SHA256_BYTES = 32
    SHA256_HEX_DIGITS = 64

cdef struct Sha256:
    uint32_t words[8]
    uint64_t size                       # the number of bytes added
    uint8_t partial_block[64]           # the bytes that do not fill a block yet

cdef struct HmacKey:
    # the SHA-256 state after hashing the key XOR ipad; each message starts from a copy
    Sha256 inner
    Sha256 outer

cdef void sha256_begin(Sha256* hash) noexcept nogil
cdef void sha256_add(Sha256* hash, const char* bytes, size_t size) noexcept nogil
# Finishes the hash, and writes it as SHA256_HEX_DIGITS lower-case hex digits. Nothing may be added afterwards.
cdef void sha256_end_hex(Sha256* hash, char* into) noexcept nogil
cdef void sha256_hex(const char* bytes, size_t size, char* into) noexcept nogil         # begin, add and end in one call
cdef void hmac_begin(HmacKey* key, const char* secret) noexcept nogil       # `secret` is SHA256_BYTES long
# Writes the HMAC as hex digits, like `sha256_end_hex`. `inner` is a copy of `key.inner` to which the message was added.
cdef void hmac_end_hex(const HmacKey* key, Sha256* inner, char* into) noexcept nogil
