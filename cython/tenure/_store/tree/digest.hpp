// A digest of bytes, for comparing states between members: fast, the same on every machine, but not collision-resistant
// against an attacker. A state's digest is the sum of the digests of its parts, so that a change only has to hash
// the parts that it changes.
#pragma once
#include <cstddef>
#include <cstdint>
#include <cstring>

namespace tenure {

static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "numbers lie in items and logs as they do in little-endian memory");

// XORs the two halves of the 128-bit product, so that every bit of both factors affects every bit of the result.
inline uint64_t multiply_and_fold(uint64_t a, uint64_t b) noexcept {
    const unsigned __int128 product = static_cast<unsigned __int128>(a) * b;
    return static_cast<uint64_t>(product) ^ static_cast<uint64_t>(product >> 64);
}

inline uint64_t digest_bytes(const char* bytes, std::size_t size, uint64_t seed) noexcept {
    // Mixing constants: both are odd, and have about as many one bits as zero bits.
    constexpr uint64_t A = 0x9E3779B97F4A7C15u, B = 0xC2B2AE3D27D4EB4Fu;
    uint64_t digest = multiply_and_fold(seed ^ A, size ^ B);
    uint64_t one, two;
    while (size >= 16) {
        std::memcpy(&one, bytes, 8);
        std::memcpy(&two, bytes + 8, 8);
        digest = multiply_and_fold(one ^ digest, two ^ A) + digest;
        bytes += 16;
        size -= 16;
    }
    one = two = 0;
    if (size > 8) {
        std::memcpy(&one, bytes, 8);
        std::memcpy(&two, bytes + 8, size - 8);
    } else if (size != 0) {
        std::memcpy(&one, bytes, size);
    }
    return multiply_and_fold(one ^ digest, two ^ B) + digest;
}

}  // namespace tenure
