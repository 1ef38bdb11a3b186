// The functions of `literals.pxd`. They are always inlined, so that `strlen` becomes a constant.
#pragma once
#include <cstddef>
#include <cstring>

#include "tenure/_core/vec.hpp"

namespace tenure {

[[gnu::always_inline]] inline void put_literal(Vec<char>* out, const char* literal) noexcept {
    out->put(literal, std::strlen(literal));
}

[[gnu::always_inline]] inline bool append_literal(Vec<char>* out, const char* literal) noexcept {
    return out->append(literal, std::strlen(literal));
}

[[gnu::always_inline]] inline std::size_t copy_literal(void* into, const char* literal) noexcept {
    const std::size_t size = std::strlen(literal);
    std::memcpy(into, literal, size);
    return size;
}

[[gnu::always_inline]] inline bool equals_literal(const char* data, std::size_t size, const char* literal) noexcept {
    return size == std::strlen(literal) && std::memcmp(data, literal, std::strlen(literal)) == 0;
}

[[gnu::always_inline]] inline bool starts_with_literal(const char* data, std::size_t size, const char* literal) noexcept {
    return size >= std::strlen(literal) && std::memcmp(data, literal, std::strlen(literal)) == 0;
}

[[gnu::always_inline]] inline bool c_string_starts_with(const char* text, const char* literal) noexcept {
    return std::strncmp(text, literal, std::strlen(literal)) == 0;
}

}  // namespace tenure
