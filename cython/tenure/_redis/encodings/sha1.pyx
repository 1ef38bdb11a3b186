"""Computes the SHA-1 digest that names a script."""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

cdef enum:
    SHA1_BLOCK_BYTES = 64


cdef inline uint32_t rotate_left(uint32_t word, int bits) noexcept nogil:
    return (word << bits) | (word >> (32 - bits))


cdef void sha1_compress(uint32_t* h, const uint8_t* block) noexcept nogil:
    cdef uint32_t w[80]
    cdef uint32_t a = h[0], b = h[1], c = h[2], d = h[3], e = h[4], next_
    cdef int t
    for t in range(16):
        w[t] = <uint32_t>block[4 * t] << 24 | <uint32_t>block[4 * t + 1] << 16
        w[t] |= <uint32_t>block[4 * t + 2] << 8 | block[4 * t + 3]
    for t in range(16, 80):
        w[t] = rotate_left(w[t - 3] ^ w[t - 8] ^ w[t - 14] ^ w[t - 16], 1)
    for t in range(80):
        next_ = rotate_left(a, 5) + e + w[t]
        if t < 20:
            next_ += ((b & c) | (~b & d)) + <uint32_t>0x5A827999
        elif t < 40:
            next_ += (b ^ c ^ d) + <uint32_t>0x6ED9EBA1
        elif t < 60:
            next_ += ((b & c) | (b & d) | (c & d)) + <uint32_t>0x8F1BBCDC
        else:
            next_ += (b ^ c ^ d) + <uint32_t>0xCA62C1D6
        e = d
        d = c
        c = rotate_left(b, 30)
        b = a
        a = next_
    h[0] += a
    h[1] += b
    h[2] += c
    h[3] += d
    h[4] += e


cdef void sha1_hex(const char* bytes, size_t size, char* into) noexcept nogil:
    cdef uint32_t h[5]
    cdef uint8_t last[2 * SHA1_BLOCK_BYTES]
    cdef size_t at = 0, rest, padded
    cdef int i
    h[0] = <uint32_t>0x67452301
    h[1] = <uint32_t>0xEFCDAB89
    h[2] = <uint32_t>0x98BADCFE
    h[3] = <uint32_t>0x10325476
    h[4] = <uint32_t>0xC3D2E1F0
    while size - at >= SHA1_BLOCK_BYTES:
        sha1_compress(h, <const uint8_t*>bytes + at)
        at += SHA1_BLOCK_BYTES
    rest = size - at
    padded = SHA1_BLOCK_BYTES if rest < SHA1_BLOCK_BYTES - 8 else 2 * SHA1_BLOCK_BYTES
    memset(last, 0, sizeof(last))
    memcpy(last, bytes + at, rest)
    last[rest] = 0x80
    for i in range(8):
        last[padded - 1 - i] = <uint8_t>(<uint64_t>size * 8 >> (8 * i))
    sha1_compress(h, last)
    if padded > SHA1_BLOCK_BYTES:
        sha1_compress(h, last + SHA1_BLOCK_BYTES)
    for i in range(40):
        into[i] = b"0123456789abcdef"[(h[i // 8] >> (28 - 4 * (i % 8))) & 15]
