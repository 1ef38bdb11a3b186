"""Implements SHA-256 and HMAC-SHA-256 without allocation, for checking request signatures."""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

cdef uint32_t round_constants[64]
round_constants[:] = [
    0x428A2F98, 0x71374491, 0xB5C0FBCF, 0xE9B5DBA5, 0x3956C25B, 0x59F111F1, 0x923F82A4, 0xAB1C5ED5,
    0xD807AA98, 0x12835B01, 0x243185BE, 0x550C7DC3, 0x72BE5D74, 0x80DEB1FE, 0x9BDC06A7, 0xC19BF174,
    0xE49B69C1, 0xEFBE4786, 0x0FC19DC6, 0x240CA1CC, 0x2DE92C6F, 0x4A7484AA, 0x5CB0A9DC, 0x76F988DA,
    0x983E5152, 0xA831C66D, 0xB00327C8, 0xBF597FC7, 0xC6E00BF3, 0xD5A79147, 0x06CA6351, 0x14292967,
    0x27B70A85, 0x2E1B2138, 0x4D2C6DFC, 0x53380D13, 0x650A7354, 0x766A0ABB, 0x81C2C92E, 0x92722C85,
    0xA2BFE8A1, 0xA81A664B, 0xC24B8B70, 0xC76C51A3, 0xD192E819, 0xD6990624, 0xF40E3585, 0x106AA070,
    0x19A4C116, 0x1E376C08, 0x2748774C, 0x34B0BCB5, 0x391C0CB3, 0x4ED8AA4A, 0x5B9CCA4F, 0x682E6FF3,
    0x748F82EE, 0x78A5636F, 0x84C87814, 0x8CC70208, 0x90BEFFFA, 0xA4506CEB, 0xBEF9A3F7, 0xC67178F2,
]
cdef uint32_t initial_hash[8]
initial_hash[:] = [
    0x6A09E667, 0xBB67AE85, 0x3C6EF372, 0xA54FF53A, 0x510E527F, 0x9B05688C, 0x1F83D9AB, 0x5BE0CD19,
]


cdef inline uint32_t rotate_right(uint32_t word, int bits) noexcept nogil:
    return (word >> bits) | (word << (32 - bits))


cdef void sha256_compress(uint32_t* h, const uint8_t* block) noexcept nogil:
    cdef uint32_t w[64]
    cdef uint32_t s[8]
    cdef uint32_t one, two, x
    cdef int t
    for t in range(16):
        w[t] = <uint32_t>block[4 * t] << 24 | <uint32_t>block[4 * t + 1] << 16
        w[t] |= <uint32_t>block[4 * t + 2] << 8 | block[4 * t + 3]
    for t in range(16, 64):
        x = w[t - 15]
        one = rotate_right(x, 7) ^ rotate_right(x, 18) ^ (x >> 3)
        x = w[t - 2]
        w[t] = w[t - 16] + one + w[t - 7] + (rotate_right(x, 17) ^ rotate_right(x, 19) ^ (x >> 10))
    memcpy(s, h, sizeof(s))
    for t in range(64):
        x = s[4]
        one = (
            s[7] + (rotate_right(x, 6) ^ rotate_right(x, 11) ^ rotate_right(x, 25)) + ((x & s[5]) ^ (~x & s[6]))
            + round_constants[t] + w[t])
        x = s[0]
        two = (rotate_right(x, 2) ^ rotate_right(x, 13) ^ rotate_right(x, 22)) + ((x & s[1]) ^ (x & s[2]) ^ (s[1] & s[2]))
        s[7] = s[6]
        s[6] = s[5]
        s[5] = s[4]
        s[4] = s[3] + one
        s[3] = s[2]
        s[2] = s[1]
        s[1] = s[0]
        s[0] = one + two
    for t in range(8):
        h[t] += s[t]


cdef void sha256_begin(Sha256* hash) noexcept nogil:
    memcpy(hash.words, initial_hash, sizeof(hash.words))
    hash.size = 0


cdef void sha256_add(Sha256* hash, const char* bytes, size_t size) noexcept nogil:
    cdef size_t held = hash.size % SHA256_BLOCK_BYTES
    cdef size_t part = min(size, SHA256_BLOCK_BYTES - held)
    if size == 0:               # `bytes` may then be null (an empty password), and memcpy must not be given null
        return
    hash.size += size
    if held:
        memcpy(hash.partial_block + held, bytes, part)
        if held + part < SHA256_BLOCK_BYTES:
            return
        sha256_compress(hash.words, hash.partial_block)
        bytes += part
        size -= part
    while size >= SHA256_BLOCK_BYTES:
        sha256_compress(hash.words, <const uint8_t*>bytes)
        bytes += SHA256_BLOCK_BYTES
        size -= SHA256_BLOCK_BYTES
    memcpy(hash.partial_block, bytes, size)


cdef void sha256_finalize(Sha256* hash, uint8_t* digest) noexcept nogil:
    cdef uint64_t bits = hash.size * 8
    cdef size_t held = hash.size % SHA256_BLOCK_BYTES
    cdef int i
    hash.partial_block[held] = 0x80
    memset(hash.partial_block + held + 1, 0, SHA256_BLOCK_BYTES - held - 1)
    if held >= SHA256_BLOCK_BYTES - 8:
        sha256_compress(hash.words, hash.partial_block)
        memset(hash.partial_block, 0, SHA256_BLOCK_BYTES)
    for i in range(8):
        hash.partial_block[SHA256_BLOCK_BYTES - 1 - i] = <uint8_t>(bits >> (8 * i))
    sha256_compress(hash.words, hash.partial_block)
    for i in range(SHA256_BYTES):
        digest[i] = <uint8_t>(hash.words[i // 4] >> (24 - 8 * (i % 4)))


cdef void sha256_end_hex(Sha256* hash, char* into) noexcept nogil:
    cdef uint8_t digest[SHA256_BYTES]
    cdef int i
    sha256_finalize(hash, digest)
    for i in range(SHA256_HEX_DIGITS):
        into[i] = b"0123456789abcdef"[(digest[i // 2] >> (4 - 4 * (i % 2))) & 15]


cdef void sha256_hex(const char* bytes, size_t size, char* into) noexcept nogil:
    cdef Sha256 hash
    sha256_begin(&hash)
    sha256_add(&hash, bytes, size)
    sha256_end_hex(&hash, into)


cdef void hmac_begin(HmacKey* key, const char* secret) noexcept nogil:
    cdef char inner[SHA256_BLOCK_BYTES]
    cdef char outer[SHA256_BLOCK_BYTES]
    cdef int i
    for i in range(SHA256_BLOCK_BYTES):
        inner[i] = (secret[i] if i < SHA256_BYTES else 0) ^ 0x36
        outer[i] = (secret[i] if i < SHA256_BYTES else 0) ^ 0x5C
    sha256_begin(&key.inner)
    sha256_add(&key.inner, inner, SHA256_BLOCK_BYTES)
    sha256_begin(&key.outer)
    sha256_add(&key.outer, outer, SHA256_BLOCK_BYTES)


cdef void hmac_end_hex(const HmacKey* key, Sha256* inner, char* into) noexcept nogil:
    cdef uint8_t digest[SHA256_BYTES]
    cdef Sha256 outer = key.outer
    sha256_finalize(inner, digest)
    sha256_add(&outer, <const char*>digest, SHA256_BYTES)
    sha256_end_hex(&outer, into)
